//! Decides which of a tenant's jobs go before its others in every fair queue (docs/internals/scheduler.md).
//!
//! These are the jobs for *proven* domains, which have accepted mail lately. A few new messages to other domains get
//! the same priority, as sparse flows do in FQ-CoDel (RFC 8290). Otherwise a login code would wait behind its own
//! tenant's backlog for dead hosts, if its domain is new or the worker has just started.

use std::sync::Arc;
use std::time::Duration;

use model::{Class, Domain, Job, Tenant};
use queue::Stage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cache::{Cache, Expiry};

/// How many domains and tenants are remembered, and for how long.
const MAX_ENTRIES: usize = 100_000;
const TTL: Duration = Duration::from_secs(24 * 3600);
/// The most jobs of a tenant and class that are [`Priority::Sparse`] at once.
const MAX_SPARSE_JOBS: usize = 16;

/// A job's priority within its tenant. It is decided when the job is pulled.
#[derive(Debug)]
pub(crate) enum Priority {
    /// Its domain has accepted mail lately.
    Proven,
    /// It is the first job of a new message, and is scheduled as if its domain were proven.
    Sparse { _permit: OwnedSemaphorePermit },
    /// It yields to the others.
    Unproven,
}

/// The domains that have accepted mail from this worker.
pub(crate) struct ProvenDomains {
    domains: Cache<Domain, ()>,
    sparse_jobs: Cache<(Tenant, Class), Arc<Semaphore>>,
}

impl Default for ProvenDomains {
    fn default() -> Self {
        Self {
            domains: Cache::new(MAX_ENTRIES, Expiry::TimeToLive(TTL)),
            sparse_jobs: Cache::new(MAX_ENTRIES, Expiry::TimeToIdle(TTL)),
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
        let new = || Arc::new(Semaphore::new(MAX_SPARSE_JOBS));
        let permits = self.sparse_jobs.get_or_insert_with((job.tenant.clone(), job.class), new);
        permits
            .try_acquire_owned()
            .map_or(Priority::Unproven, |_permit| Priority::Sparse { _permit })
    }
}
