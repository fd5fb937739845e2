//! Decides when a certificate is tried again, and how many orders tenants may cause.
//!
//! Authorities limit orders and failed checks for each account. Tenants share it with the installation's own names.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use model::Tenant;
use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(3600);
/// The orders in an hour for the tracking hosts of one tenant, and of all. Let's Encrypt allows an account 100.
const TENANT_ORDERS: usize = 10;
const ALL_ORDERS: usize = 50;
/// After this much time in a round, a tenant's other names wait for the next one.
const TENANT_TIME: Duration = Duration::from_secs(10);

/// The reason why a name has not got its certificate.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// DNS does not lead the name here, so nothing was ordered.
    NoRecord,
    /// The orders of this hour are used up.
    NoTurn,
    /// The order has failed.
    Failed(anyhow::Error),
}

/// The failed tries for one name.
#[derive(Debug)]
pub(super) struct Setback {
    pub(super) obstacle: Obstacle,
    pub(super) next_try: Instant,
    waits: u32,
    failures: u32,
}

impl Setback {
    /// The state after `earlier` and one more try. A record is awaited eagerly at first. A failed order waits for a
    /// minute, and each further one twice as long, up to about an hour.
    pub(super) fn after(earlier: Option<Self>, obstacle: Obstacle) -> Self {
        let (waits, failures) = earlier.map_or((0, 0), |it| (it.waits, it.failures));
        let (seconds, waits, failures) = match obstacle {
            Obstacle::NoRecord | Obstacle::NoTurn => ((10 + waits).min(600), waits + 1, failures),
            Obstacle::Failed(_) => (60 << failures.min(6), waits, failures + 1),
        };
        let next_try = Instant::now() + Duration::from_secs(u64::from(seconds));
        Self { obstacle, next_try, waits, failures }
    }
}

/// The orders of the last hour for tenants' names, oldest first.
#[derive(Debug, Default)]
pub(super) struct Budget(VecDeque<(Instant, Tenant)>);

impl Budget {
    /// Counts an order of `tenant`, unless it is one too many.
    pub(super) fn admit(&mut self, tenant: &Tenant) -> bool {
        self.0.retain(|(at, _)| at.elapsed() < HOUR);
        let own = self.0.iter().filter(|(_, other)| other == tenant).count();
        let has_room = own < TENANT_ORDERS && self.0.len() < ALL_ORDERS;
        self.0.extend(has_room.then(|| (Instant::now(), tenant.clone())));
        has_room
    }
}

/// The time that each tenant has taken in one round over all names. Its name servers decide how long a lookup takes.
#[derive(Debug, Default)]
pub(super) struct Round(HashMap<Tenant, Duration>);

impl Round {
    /// Whether another name of `tenant` may be tried. The installation's own names have no tenant, and no limit.
    pub(super) fn has_time_for(&self, tenant: Option<&Tenant>) -> bool {
        tenant.and_then(|tenant| self.0.get(tenant)).is_none_or(|taken| *taken < TENANT_TIME)
    }

    pub(super) fn charge(&mut self, tenant: Option<&Tenant>, taken: Duration) {
        if let Some(tenant) = tenant {
            *self.0.entry(tenant.clone()).or_default() += taken;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_name_servers_use_only_their_tenants_time() {
        let [slow, other] = ["slow", "other"].map(|name| name.parse::<Tenant>().unwrap());
        let mut round = Round::default();
        round.charge(Some(&slow), TENANT_TIME);
        round.charge(None, TENANT_TIME);
        assert!(!round.has_time_for(Some(&slow)));
        assert!(round.has_time_for(Some(&other)) && round.has_time_for(None));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_orders_wait_longer_each_time() {
        let (mut setback, mut minutes) = (None, Vec::new());
        for _ in 0..9 {
            let next = Setback::after(setback, Obstacle::Failed(anyhow::anyhow!("no")));
            minutes.push((next.next_try - Instant::now()).as_secs() / 60);
            setback = Some(next);
        }
        assert_eq!(minutes, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_tenant_cannot_use_up_the_orders() {
        let mut budget = Budget::default();
        let mut admitted = |tenant: &str| {
            let tenant: Tenant = tenant.parse().unwrap();
            (0..100).filter(|_| budget.admit(&tenant)).count()
        };
        assert_eq!(
            ["t1", "t2", "t3", "t4", "t5", "t6"].map(&mut admitted),
            [10, 10, 10, 10, 10, 0]
        );
        tokio::time::advance(HOUR).await;
        assert_eq!(admitted("t6"), 10);
    }
}
