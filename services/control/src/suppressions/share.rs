//! Limits how much of a shard one tenant can use, so that there is room for all others.
//!
//! A shard is one NATS message, which all tenants share. A fixed share would let a few tenants fill it together. So a
//! tenant's share is a part of what is still free after its change: the fuller the shard, the smaller the share.

use model::{Suppression, SuppressionOrigin, SuppressionShard, Tenant};
use prost::Message as _;

/// The bytes of a shard: the default `max_payload` of NATS, less a margin.
const CAPACITY: usize = 1_000_000;
/// A tenant can use as much as it leaves free of these bytes. Alone, that is half of them.
const OPEN: usize = 750_000;
/// However full the shard is, a tenant can use the free bytes divided by this.
const RESERVE_DIVISOR: usize = 16;
/// The bytes around a record.
const FRAMING: usize = 3;
/// The bytes that its removal adds to a record. They count in advance, so that a removal always fits.
const REMOVAL: usize = 16;

/// The tenant whose records a change adds, and who makes the change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share<'a> {
    /// `None`: the records are for all tenants.
    tenant: Option<&'a Tenant>,
    origin: SuppressionOrigin,
}

impl<'a> Share<'a> {
    /// The share that `new` counts against.
    pub(crate) fn of(new: &'a Suppression) -> Self {
        Self { tenant: new.tenant.as_ref(), origin: new.origin }
    }

    /// The share for changes that the events of `tenant` cause.
    pub(crate) fn of_events(tenant: &'a Tenant) -> Self {
        Self { tenant: Some(tenant), origin: SuppressionOrigin::Event }
    }

    /// Whether a shard may change from `before` to `after`. A change that adds nothing always may.
    pub(crate) fn allows(self, before: &SuppressionShard, after: &SuppressionShard) -> bool {
        let factor = match self.origin {
            SuppressionOrigin::Tenant => 1,
            // A tenant's imports must leave room for its own bounces and complaints.
            SuppressionOrigin::Event => 2,
            SuppressionOrigin::Administrator => return true,
        };
        let (own, total) = self.usage(after);
        let reserve = CAPACITY.saturating_sub(total) / RESERVE_DIVISOR;
        let share = OPEN.saturating_sub(total).max(reserve);
        own <= factor * share || own <= self.usage(before).0
    }

    /// The bytes of the tenant's records in `shard`, and of all records.
    fn usage(self, shard: &SuppressionShard) -> (usize, usize) {
        let suppressions = shard.suppressions.iter().map(|known| {
            let mut record = api::suppression_to_wire(known);
            record.removed_at = None;
            (known.tenant.as_ref(), record.encoded_len() + REMOVAL)
        });
        let soft_bounces = shard.soft_bounces.iter().map(|known| {
            let record = api::soft_bounces_to_wire(known);
            (Some(&known.tenant), record.encoded_len())
        });
        let (mut own, mut total) = (0, 0);
        for (tenant, bytes) in suppressions.chain(soft_bounces) {
            total += bytes + FRAMING;
            if tenant == self.tenant {
                own += bytes + FRAMING;
            }
        }
        (own, total)
    }
}

#[cfg(test)]
mod tests {
    use api::v1::ImportedAddress;
    use model::Timestamp;

    use super::*;
    use crate::suppressions::check::{Target, suppression};

    /// Adds `count` suppressions with long notes, if the share allows it.
    fn add(
        shard: &mut SuppressionShard,
        tenant: &str,
        origin: SuppressionOrigin,
        count: usize,
    ) -> bool {
        let asked = ImportedAddress {
            recipient: "ann@b.example".into(),
            note: "x".repeat(200),
            ..ImportedAddress::default()
        };
        let tenant = Some(tenant.parse().unwrap());
        let target = Target { tenant, origin };
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let new = suppression(asked, &target, now).unwrap();
        let mut after = shard.clone();
        after.suppressions.extend(vec![new; count]);
        let tenant = target.tenant.as_ref();
        let is_allowed = Share { tenant, origin }.allows(shard, &after);
        if is_allowed {
            *shard = after;
        }
        is_allowed
    }

    /// Adds as many as the share allows.
    fn fill(shard: &mut SuppressionShard, tenant: &str, origin: SuppressionOrigin) {
        for power in (0..12).rev() {
            add(shard, tenant, origin, 1 << power);
        }
    }

    #[test]
    fn the_share_holds_after_a_change() {
        let mut shard = SuppressionShard::default();
        assert!(!add(&mut shard, "acme", SuppressionOrigin::Tenant, 1500));
        fill(&mut shard, "acme", SuppressionOrigin::Tenant);
        let bytes = api::encode_shard(&shard).len();
        assert!((OPEN / 3..=OPEN / 2).contains(&bytes), "{bytes}");
        assert!(!add(&mut shard, "acme", SuppressionOrigin::Tenant, 1));
        assert!(add(&mut shard, "acme", SuppressionOrigin::Event, 100));
        assert!(!add(&mut shard, "acme", SuppressionOrigin::Event, 1000));
        assert!(add(&mut shard, "acme", SuppressionOrigin::Administrator, 1000));
        assert!(add(&mut shard, "acme", SuppressionOrigin::Tenant, 0));
    }

    #[test]
    fn many_tenants_together_leave_room_for_another() {
        let mut shard = SuppressionShard::default();
        for number in 0..20 {
            fill(&mut shard, &format!("t{number}"), SuppressionOrigin::Event);
        }
        assert!(add(&mut shard, "acme", SuppressionOrigin::Tenant, 5));
        for known in &mut shard.suppressions {
            known.removed_at = Some(Timestamp::MAX);
        }
        assert!(api::encode_shard(&shard).len() <= CAPACITY);
    }
}
