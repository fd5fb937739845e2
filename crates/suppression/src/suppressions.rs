//! The suppression list in the memory of a process: 16 bytes for each suppression, without the address.
//!
//! The list has the same shards as in the store, so a changed shard replaces the old one. A suppression is found by a
//! 64-bit hash of its tenant, scope and recipient. With ten million suppressions, one message in 10^12 is stopped by
//! mistake.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use model::{
    Class, Domain, Job, RecipientKey, SuppressionReason, SuppressionScope, SuppressionShard,
    Tenant, Timestamp,
};
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::shard::unnamed;

/// The number of shards. Ten million suppressions are about 2,400 per shard.
pub const SHARDS: u16 = 4096;

/// The properties of a message that suppression needs.
#[derive(Debug, Clone, Copy)]
pub struct Mail<'a> {
    /// The tenant that sends it.
    pub tenant: &'a Tenant,
    /// Transactional or bulk.
    pub class: Class,
    /// Its mailing list, case-insensitive; may be empty.
    pub list: &'a str,
    /// The recipient.
    pub recipient: RecipientKey,
    /// The recipient's domain.
    pub domain: &'a Domain,
}

impl<'a> Mail<'a> {
    /// The mail that `job` sends.
    pub fn of(job: &'a Job) -> Self {
        Self {
            tenant: &job.tenant,
            class: job.class,
            list: &job.labels.list,
            recipient: job.recipient_key,
            domain: job.destination(),
        }
    }
}

/// Why a message is not to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suppressed {
    /// Why its recipient is suppressed.
    pub reason: SuppressionReason,
    /// Since when, to the second.
    pub since: Timestamp,
    /// Whether the suppression is that of the recipient's domain.
    pub is_whole_domain: bool,
}

impl fmt::Display for Suppressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "suppressed since {}: {}", self.since, self.reason)?;
        match self.is_whole_domain {
            true => f.write_str(", for the whole domain"),
            false => Ok(()),
        }
    }
}

/// All suppressions. Cheap to clone. Empty until [`learn`](Self::learn) is called.
#[derive(Debug, Clone)]
pub struct Suppressions(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The secret seed of all hashes, so that no tenant can craft a collision with another's
    /// recipients.
    secret: AtomicU64,
    /// The marks in all shards.
    count: AtomicUsize,
    shards: Vec<RwLock<Shard>>,
}

#[derive(Debug, Default)]
struct Shard {
    revision: u64,
    /// Sorted by key.
    marks: Box<[Mark]>,
    /// When the newest suppression without an address began.
    unnamed_since: Option<Timestamp>,
}

/// A suppression, a recipient whose soft bounces are counted, or one whose address is not known.
#[derive(Debug, Clone, Copy)]
struct Mark {
    key: u64,
    /// In seconds since 1970.
    since: u32,
    /// The reason in the lowest 3 bits. Above them is when it ends, in minutes since 1970; 0 is never.
    end_and_reason: u32,
}

/// The number of bits for the reason.
const REASON_BITS: u32 = 3;

impl Default for Suppressions {
    fn default() -> Self {
        Self(Arc::new(Inner {
            secret: AtomicU64::default(),
            count: AtomicUsize::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
        }))
    }
}

impl Suppressions {
    /// Clears the list, because the stored list was created again, with this secret. Returns whether there was
    /// anything.
    pub fn begin(&self, secret: u64) -> bool {
        self.0.secret.store(secret, Ordering::Release);
        for shard in &self.0.shards {
            *shard.write() = Shard::default();
        }
        self.0.count.swap(0, Ordering::AcqRel) > 0
    }

    /// Replaces shard `number` with the given `revision`, unless a later one is known.
    pub fn learn(&self, number: u16, revision: u64, content: &SuppressionShard) {
        let Some(shard) = self.0.shards.get(usize::from(number)) else {
            return;
        };
        let marks = self.marks(content);
        let unnamed_since = unnamed(content).map(|known| known.since).max();
        let mut shard = shard.write();
        if revision < shard.revision {
            return;
        }
        let (before, now) = (shard.marks.len(), marks.len());
        *shard = Shard { revision, marks, unnamed_since };
        self.0.count.fetch_add(now, Ordering::AcqRel);
        self.0.count.fetch_sub(before, Ordering::AcqRel);
    }

    /// How many suppressions are known.
    pub fn count(&self) -> usize {
        self.0.count.load(Ordering::Acquire)
    }

    /// Whether anything is known in shard `number`.
    pub fn has_any(&self, number: u16) -> bool {
        self.0.shards.get(usize::from(number)).is_some_and(|shard| {
            let shard = shard.read();
            !shard.marks.is_empty()
        })
    }

    /// Whether `mail` is not to be sent at `now`, and why.
    pub fn find(&self, mail: &Mail<'_>, now: Timestamp) -> Option<Suppressed> {
        if self.count() == 0 {
            return None;
        }
        let bulk = (mail.class == Class::Bulk).then_some(BULK);
        let list = mail.list.to_lowercase();
        let list = (!list.is_empty()).then_some(list.as_bytes());
        let scopes = [Some(ALL), bulk, list];
        let find = |key| {
            [Some(mail.tenant), None].into_iter().find_map(|tenant| {
                let mut scopes = scopes.into_iter().flatten();
                scopes.find_map(|scope| self.mark(tenant, key, scope)?.suppressed(now))
            })
        };
        find(mail.recipient).or_else(|| {
            let found = find(RecipientKey::of_domain(mail.domain))?;
            Some(Suppressed { is_whole_domain: true, ..found })
        })
    }

    /// Whether a suppression of this recipient has no address, because a report did not name it.
    pub fn lacks_address(&self, tenant: &Tenant, recipient: RecipientKey) -> bool {
        self.count() > 0 && self.mark(Some(tenant), recipient, UNNAMED).is_some()
    }

    /// When the newest suppression without an address in shard `number` began, if there is one.
    pub fn unnamed_since(&self, number: u16) -> Option<Timestamp> {
        let shard = self.0.shards.get(usize::from(number))?;
        let shard = shard.read();
        shard.unnamed_since
    }

    /// Whether soft bounces of this recipient are counted.
    pub fn counts_soft_bounces(&self, tenant: &Tenant, recipient: RecipientKey) -> bool {
        self.count() > 0 && self.mark(Some(tenant), recipient, COUNTED).is_some()
    }

    /// The shard that holds the records for this recipient and `tenant`, or for all tenants if that
    /// is `None`.
    pub fn shard_of(&self, tenant: Option<&Tenant>, recipient: RecipientKey) -> u16 {
        let hash = xxh3_64_with_seed(&recipient.to_bytes(), self.seed(tenant));
        // The remainder is below `SHARDS`.
        u16::try_from(hash % u64::from(SHARDS)).unwrap_or_default()
    }

    fn mark(&self, tenant: Option<&Tenant>, recipient: RecipientKey, scope: &[u8]) -> Option<Mark> {
        let shard = &self.0.shards[usize::from(self.shard_of(tenant, recipient))];
        let key = self.key(tenant, recipient, scope);
        let marks = &shard.read().marks;
        let index = marks.binary_search_by_key(&key, |mark| mark.key).ok()?;
        Some(marks[index])
    }

    fn marks(&self, content: &SuppressionShard) -> Box<[Mark]> {
        let in_force = content.suppressions.iter();
        let in_force = in_force.filter(|known| known.removed_at.is_none());
        let suppressed = in_force.map(|known| {
            let (tenant, scope) = (known.tenant.as_ref(), hash_input(&known.scope));
            Mark {
                key: self.key(tenant, known.recipient_key, scope),
                since: u32::try_from(known.since.as_second()).unwrap_or_default(),
                end_and_reason: (end(known.expires_at) << REASON_BITS) | code(known.reason),
            }
        });
        let note = |tenant: Option<&Tenant>, recipient, what: &[u8]| Mark {
            key: self.key(tenant, recipient, what),
            since: 0,
            end_and_reason: 0,
        };
        let counted = content.soft_bounces.iter();
        let counted = counted.map(|known| note(Some(&known.tenant), known.recipient_key, COUNTED));
        let unnamed = unnamed(content);
        let unnamed =
            unnamed.map(|known| note(known.tenant.as_ref(), known.recipient_key, UNNAMED));
        let mut marks: Vec<Mark> = suppressed.chain(counted).chain(unnamed).collect();
        // The administrator and the tenant can suppress the same mail. The one that lasts longer decides.
        marks.sort_unstable_by_key(|mark| (mark.key, mark.end() != 0, Reverse(mark.end())));
        marks.dedup_by_key(|mark| mark.key);
        marks.into()
    }

    fn key(&self, tenant: Option<&Tenant>, recipient: RecipientKey, scope: &[u8]) -> u64 {
        let scoped = xxh3_64_with_seed(scope, self.seed(tenant));
        xxh3_64_with_seed(&recipient.to_bytes(), scoped)
    }

    fn seed(&self, tenant: Option<&Tenant>) -> u64 {
        let secret = self.0.secret.load(Ordering::Acquire);
        let name = tenant.map_or("", Tenant::as_str);
        xxh3_64_with_seed(name.as_bytes(), secret)
    }
}

/// The hash inputs for scopes. A mailing list is hashed as its name, which has no control
/// characters.
const ALL: &[u8] = &[0];
const BULK: &[u8] = &[1];
/// The hash input for counted soft bounces.
const COUNTED: &[u8] = &[2];
/// The hash input for a recipient whose address is unknown.
const UNNAMED: &[u8] = &[3];

fn hash_input(scope: &SuppressionScope) -> &[u8] {
    match scope {
        SuppressionScope::All => ALL,
        SuppressionScope::Bulk => BULK,
        SuppressionScope::List(name) => name.as_bytes(),
    }
}

impl Mark {
    /// In seconds since 1970; 0 is never.
    fn end(self) -> i64 {
        i64::from(self.end_and_reason >> REASON_BITS) * 60
    }

    fn suppressed(self, now: Timestamp) -> Option<Suppressed> {
        let end = self.end();
        let reason = reason(self.end_and_reason & ((1 << REASON_BITS) - 1))?;
        let since = Timestamp::from_second(self.since.into()).unwrap_or_default();
        (end == 0 || now.as_second() < end).then_some(Suppressed {
            reason,
            since,
            is_whole_domain: false,
        })
    }
}

/// The minute of expiry, rounded up. 0 means never, and is also used for times out of range.
fn end(expires_at: Option<Timestamp>) -> u32 {
    let minute = expires_at.map_or(0, |end| (end.as_second() + 59) / 60);
    let minute = u32::try_from(minute).unwrap_or_default();
    if minute >> (u32::BITS - REASON_BITS) == 0 { minute } else { 0 }
}

fn code(reason: SuppressionReason) -> u32 {
    match reason {
        SuppressionReason::HardBounce => 1,
        SuppressionReason::RepeatedSoftBounces => 2,
        SuppressionReason::Complaint => 3,
        SuppressionReason::Unsubscribe => 4,
        SuppressionReason::Manual => 5,
    }
}

fn reason(code: u32) -> Option<SuppressionReason> {
    match code {
        1 => Some(SuppressionReason::HardBounce),
        2 => Some(SuppressionReason::RepeatedSoftBounces),
        3 => Some(SuppressionReason::Complaint),
        4 => Some(SuppressionReason::Unsubscribe),
        5 => Some(SuppressionReason::Manual),
        _ => None,
    }
}
