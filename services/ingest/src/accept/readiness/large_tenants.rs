//! Keeps tenants with much queued mail from filling the shared storage (ADR 74).
//!
//! A tenant may use as much storage as is still free below the limit at which ingest rejects everybody's mail. So each
//! tenant leaves room for the next one.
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

/// A tenant is large if its waiting mail takes this share of the storage. Smaller ones are not limited.
const LARGE_SHARE: f64 = 0.01;
/// The most storage that a tenant must leave free. Events may then still grow by a quarter of the storage.
const MAX_RESERVE: f64 = 0.25;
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
    /// The share of the storage that each large tenant uses, from 0 to 1.
    shares: HashMap<Tenant, f64>,
    /// The tenants that were over their limit at the last count. Each is logged once.
    logged: HashSet<Tenant>,
}

impl LargeTenantsState {
    fn is_over_limit(&self, tenant: &Tenant, class: Class) -> bool {
        let max_usage = match class {
            Class::Transactional => MAX_STORAGE_USAGE,
            Class::Bulk => MAX_USAGE_FOR_BULK,
        };
        let free = max_usage - self.usage;
        self.shares.get(tenant).is_some_and(|share| share.min(MAX_RESERVE) >= free)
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
            match self.storage_size_if_filling().filter(|_| has_several(&directory, &configured)) {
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

/// Whether the installation has more than one tenant that can submit mail. A single one may use all the storage.
fn has_several(directory: &Directory<DirectoryRecord>, configured: &[Tenant]) -> bool {
    let recorded = directory.list(&tenant_prefix()).into_iter().map(|(key, _)| key);
    let mut keys: HashSet<String> = recorded.chain(configured.iter().map(tenant_key)).collect();
    keys.remove(&tenant_key(&Tenant::operator()));
    keys.len() > 1
}

/// The share of the `storage` that the jobs and shared bodies of each large tenant take.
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
    let large = shares.filter(|(_, share)| *share >= LARGE_SHARE);
    Ok(large.filter_map(|(name, share)| Some((name.parse::<Tenant>().ok()?, share))).collect())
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

    #[test]
    fn the_second_half_of_the_storage_is_kept_for_the_others() {
        let tenants = LargeTenants::default();
        tenants.set_shares(HashMap::from([(tenant("large"), 0.4)]));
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
    fn each_tenant_leaves_room_for_the_next() {
        const STEP: f64 = 0.001;
        let tenants = LargeTenants::default();
        let mut shares: HashMap<Tenant, f64> = HashMap::new();
        let mut fullness = 0.0;
        for name in ["a", "b", "c", "d", "e"].map(tenant) {
            while fullness < 1.0 && tenants.check(&name, Class::Transactional).is_ok() {
                fullness += STEP;
                *shares.entry(name.clone()).or_default() += STEP;
                tenants.set_storage(&ClusterStatus { fullness, ..ClusterStatus::default() });
                tenants.set_shares(shares.clone());
            }
            assert!(shares[&name] > LARGE_SHARE, "{name} has found no room");
            assert!(fullness < MAX_STORAGE_USAGE, "{name} has filled the storage");
        }
    }

    #[test]
    fn a_single_tenant_has_no_share() {
        let directory = Directory::<DirectoryRecord>::fixed([]);
        assert!(!has_several(&directory, &[tenant("acme"), tenant("acme"), Tenant::operator()]));
        assert!(has_several(&directory, &[tenant("acme"), tenant("other")]));
    }
}
