//! Decides which of a tenant's jobs go before its others in every fair queue (docs/internals/scheduler.md).
//!
//! These are the jobs for *proven* domains, which have accepted mail lately. A few new messages to other domains get
//! the same priority, as sparse flows do in FQ-CoDel (RFC 8290). Otherwise a login code would wait behind its own
//! tenant's backlog for dead hosts, if its domain is new or the worker has just started.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use model::{Class, Domain, Job, Tenant};
use queue::Stage;
use tokio::time::Instant;

use crate::cache::{Cache, Expiry};

/// How many domains and tenants are remembered, and for how long a domain is proven.
const MAX_ENTRIES: usize = 100_000;
const TTL: Duration = Duration::from_secs(24 * 3600);
/// The most jobs of a tenant and class that become [`Priority::Sparse`] in [`SPARSE_TIME`]. Each stays so for that long.
const MAX_SPARSE_JOBS: usize = 16;
const SPARSE_TIME: Duration = Duration::from_secs(10);

/// A job's priority within its tenant. It is decided when the job is pulled.
#[derive(Debug)]
pub(crate) enum Priority {
    /// Its domain has accepted mail lately.
    Proven,
    /// It is the first job of a new message, and is scheduled as if its domain were proven.
    Sparse { until: Instant },
    /// It yields to the others.
    Unproven,
}

/// The domains that have accepted mail from this worker, and the count of recent sparse jobs.
pub(crate) struct ProvenDomains {
    domains: Cache<Domain, ()>,
    sparse_jobs: Cache<(Tenant, Class), Arc<AtomicUsize>>,
}

impl Default for ProvenDomains {
    fn default() -> Self {
        Self {
            domains: Cache::new(MAX_ENTRIES, Expiry::TimeToLive(TTL)),
            sparse_jobs: Cache::new(MAX_ENTRIES, Expiry::TimeToLive(SPARSE_TIME)),
        }
    }
}

impl ProvenDomains {
    pub(crate) fn record_delivery(&self, domain: &Domain) {
        self.domains.insert(domain.clone(), ());
    }

    /// The priority of `job`, which came from a stream of this `stage`.
    pub(crate) fn priority(&self, job: &Job, stage: Stage) -> Priority {
        if self.domains.get(job.destination()).is_some() {
            return Priority::Proven;
        }
        if stage == Stage::Waiting || job.id != job.message_id.first_job_id() {
            return Priority::Unproven;
        }
        let count =
            self.sparse_jobs.get_or_insert_with((job.tenant.clone(), job.class), Arc::default);
        if count.fetch_add(1, Ordering::Relaxed) < MAX_SPARSE_JOBS {
            Priority::Sparse { until: Instant::now() + SPARSE_TIME }
        } else {
            Priority::Unproven
        }
    }
}
