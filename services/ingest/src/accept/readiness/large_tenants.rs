//! Keeps tenants with much queued mail from filling the shared storage (ADR 74).
//!
//! A part of the storage is reserved, and divided equally among all tenants. The rest is shared, with a dynamic threshold:
//! a tenant may use as much of it as is still free. So no number of tenants can take another's reservation,
//! as far as the estimate is right.
//!
//! nats-server does not report usage per tenant, so a job counter estimates it, but only while the storage is
//! filling up.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use access::refusal::{Reason, Refusal};
use bytes::Bytes;
use model::{Class, DirectoryRecord, Tenant, tenant_key, tenant_prefix};
use parking_lot::RwLock;
use prost::Message as _;
use queue::{ClusterStatus, JobCounter, Queue, QueueError, Scope, SharedBodies};
use records::Directory;
use tokio::time::Instant;

use super::CHECK_INTERVAL;
use crate::problems::{MAX_STORAGE_USAGE, MAX_USAGE_FOR_BULK};

/// The part of the storage that is reserved. A tenant is not limited while its waiting mail fits into its reservation.
const RESERVED: f64 = 0.05;
/// The usage at which the shared part ends. The reserved part follows, so that it also takes bulk mail.
const SHARED: f64 = MAX_USAGE_FOR_BULK - RESERVED;
/// The same for bulk mail, which leaves room for its tenant's transactional mail.
const SHARED_FOR_BULK: f64 = SHARED - (MAX_STORAGE_USAGE - MAX_USAGE_FOR_BULK);
/// The most of the shared part that a tenant must leave free. So nothing is rejected below half of the storage.
const MAX_HEADROOM: f64 = 0.15;
/// The storage usage, from 0 to 1, above which usage per tenant is measured.
const COUNTED_FROM: f64 = 0.4;
/// The pause between two measurements is at least this many times the duration of the last one.
const PAUSE_FACTOR: u32 = 10;

/// The tenants that use much of a filling storage; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LargeTenants(Arc<RwLock<LargeTenantsState>>);

#[derive(Debug, Default)]
struct LargeTenantsState {
    usage: f64,
    /// The size of the storage in bytes.
    storage: Option<u64>,
    /// The share of the storage that is reserved for each tenant. `None` while tenants are not limited.
    reservation: Option<f64>,
    /// The share of the storage that each tenant uses, from 0 to 1.
    shares: HashMap<Tenant, f64>,
    /// The tenants that were over their limit at the last count. Each is logged once.
    logged: HashSet<Tenant>,
}

impl LargeTenantsState {
    fn is_over_limit(&self, tenant: &Tenant, class: Class) -> bool {
        let max_usage = match class {
            Class::Transactional => SHARED,
            Class::Bulk => SHARED_FOR_BULK,
        };
        let free = max_usage - self.usage;
        let share = self.shares.get(tenant).copied().unwrap_or_default();
        self.reservation.is_some_and(|reserved| share >= reserved)
            && share.min(MAX_HEADROOM) >= free
    }
}

/// Some waiting jobs of one tenant.
#[derive(Debug)]
struct StoredJobs {
    tenant: String,
    bytes: usize,
}

impl LargeTenants {
    /// Rejects the mail of a large tenant if the remaining storage is reserved for other tenants.
    pub(crate) fn check(&self, tenant: &Tenant, class: Class) -> Result<(), Refusal> {
        if !self.0.read().is_over_limit(tenant, class) {
            return Ok(());
        }
        let problem = "your queued messages fill your share of the storage, and nothing was queued; try again after \
                       some are delivered or cancelled, or raise the nats-server's max_file_store";
        Err(Refusal::new(Reason::QueueFull, problem).retry(CHECK_INTERVAL))
    }

    /// Adds `bytes` to the share of `tenant` until the next count. A burst could otherwise take many reservations.
    pub(super) fn add(&self, tenant: &Tenant, bytes: usize) {
        let mut known = self.0.write();
        if let Some(storage) = known.reservation.and(known.storage) {
            *known.shares.entry(tenant.clone()).or_default() += bytes as f64 / storage as f64;
        }
    }

    pub(super) fn set_storage(&self, status: &ClusterStatus) {
        let mut known = self.0.write();
        known.usage = status.fullness;
        known.storage = status.smallest_storage;
    }

    /// Finds the large tenants, forever. `configured` are the tenants that need no record in the `directory`.
    pub(crate) async fn count_periodically(
        self,
        queue: Queue,
        bodies: SharedBodies,
        directory: Directory<DirectoryRecord>,
        configured: Vec<Tenant>,
    ) {
        let mut job_counter = None;
        loop {
            let began = Instant::now();
            let storage = self.storage_size_if_filling();
            let reservation = storage.and_then(|_| reservation(&directory, &configured));
            self.0.write().reservation = reservation;
            match reservation.and(storage) {
                Some(storage) => {
                    let job_counter =
                        job_counter.get_or_insert_with(|| queue.job_counter(summarize));
                    match measure_shares(job_counter, &bodies, storage).await {
                        Ok(shares) => self.set_shares(shares),
                        Err(error) => tracing::debug!(%error, "storage of tenants not counted"),
                    }
                }
                None => {
                    job_counter = None;
                    self.set_shares(HashMap::new());
                }
            }
            tokio::time::sleep(CHECK_INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    /// The size of the storage, if it is full enough for a count.
    fn storage_size_if_filling(&self) -> Option<u64> {
        let known = self.0.read();
        known.storage.filter(|_| known.usage >= COUNTED_FROM)
    }

    fn set_shares(&self, shares: HashMap<Tenant, f64>) {
        let mut known = self.0.write();
        known.shares = shares;
        let mut over_limit: HashSet<Tenant> = known.shares.keys().cloned().collect();
        over_limit.retain(|tenant| known.is_over_limit(tenant, Class::Bulk));
        for tenant in over_limit.difference(&known.logged) {
            tracing::warn!(%tenant, "tenant is over its share of the storage, rejecting its mail");
        }
        known.logged = over_limit;
    }
}

/// The share of the storage that is reserved for each tenant that can submit mail. `None` for a single one, which may use all.
fn reservation(directory: &Directory<DirectoryRecord>, configured: &[Tenant]) -> Option<f64> {
    let recorded = directory.list(&tenant_prefix()).into_iter().map(|(key, _)| key);
    let mut keys: HashSet<String> = recorded.chain(configured.iter().map(tenant_key)).collect();
    keys.remove(&tenant_key(&Tenant::operator()));
    (keys.len() > 1).then(|| RESERVED / keys.len() as f64)
}

/// The share of the `storage` that the jobs and shared bodies of each tenant take.
async fn measure_shares(
    job_counter: &mut JobCounter<StoredJobs>,
    bodies: &SharedBodies,
    storage: u64,
) -> Result<HashMap<Tenant, f64>, QueueError> {
    job_counter.count(Scope::Unpulled).await?;
    let mut bytes = bodies.bytes_by_tenant().await?;
    for (stored, _, weight) in job_counter.groups() {
        *bytes.entry(stored.tenant.clone()).or_default() += (stored.bytes as f64 * weight) as u64;
    }
    let shares = bytes.into_iter().map(|(name, bytes)| (name, bytes as f64 / storage as f64));
    Ok(shares.filter_map(|(name, share)| Some((name.parse::<Tenant>().ok()?, share))).collect())
}

/// Adds up the encoded jobs of one message for each tenant.
fn summarize(jobs: Vec<Bytes>) -> Vec<StoredJobs> {
    let mut sums: HashMap<String, usize> = HashMap::new();
    for job in jobs {
        let bytes = job.len();
        if let Ok(job) = api::internal::Job::decode(job) {
            *sums.entry(job.tenant).or_default() += bytes;
        }
    }
    sums.into_iter().map(|(tenant, bytes)| StoredJobs { tenant, bytes }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> Tenant {
        name.parse().unwrap()
    }

    fn limiting(names: &[Tenant]) -> LargeTenants {
        let tenants = LargeTenants::default();
        tenants.0.write().reservation = reservation(&Directory::fixed([]), names);
        tenants
    }

    #[test]
    fn the_second_half_of_the_storage_is_kept_for_the_others() {
        let tenants = limiting(&["large", "small"].map(tenant));
        tenants.set_shares(HashMap::from([(tenant("large"), 0.4), (tenant("small"), 0.02)]));
        let accepted = |name: &str, fullness: f64| {
            tenants.set_storage(&ClusterStatus { fullness, ..ClusterStatus::default() });
            Class::ALL.map(|class| tenants.check(&tenant(name), class).is_ok())
        };
        assert_eq!(accepted("large", 0.49), [true, true]);
        assert_eq!(accepted("large", 0.51), [true, false]);
        assert_eq!(accepted("large", 0.56), [false, false]);
        assert_eq!(accepted("small", 0.74), [true, true]);
    }

    #[test]
    fn no_number_of_tenants_fills_the_storage() {
        const STORAGE: u64 = 100_000;
        for count in [4, 10, 1000] {
            let names = Vec::from_iter((0..count).map(|number| tenant(&format!("t{number}"))));
            let tenants = limiting(&names);
            let mut status =
                ClusterStatus { smallest_storage: Some(STORAGE), ..ClusterStatus::default() };
            for name in &names {
                assert!(tenants.check(name, Class::Bulk).is_ok(), "{name} has found no room");
                while tenants.check(name, Class::Transactional).is_ok() {
                    status.fullness += 1.0 / STORAGE as f64;
                    assert!(
                        status.fullness < MAX_USAGE_FOR_BULK,
                        "{name} has stopped all bulk mail"
                    );
                    tenants.set_storage(&status);
                    tenants.add(name, 1);
                }
            }
        }
    }

    #[test]
    fn a_single_tenant_has_no_share() {
        let directory = Directory::<DirectoryRecord>::fixed([]);
        assert_eq!(
            reservation(&directory, &[tenant("acme"), tenant("acme"), Tenant::operator()]),
            None
        );
        assert!(reservation(&directory, &[tenant("acme"), tenant("other")]).is_some());
    }
}
