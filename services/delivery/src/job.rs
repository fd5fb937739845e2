//! A job in progress in this worker, and the safeguards against sending it twice.

pub(crate) mod duplicate_risk;
pub(crate) mod duplicates;
pub(crate) mod first_portion;
pub(crate) mod mail_rules;
pub(crate) mod poison;
pub(crate) mod proven;
pub(crate) mod scopes;
pub(crate) mod screen;
pub(crate) mod send_locks;

use std::time::Duration;

use fair_queue::Flow;
use model::{Job, Timestamp};
use queue::JobLease;
use tokio::time::Instant;

use self::duplicate_risk::DuplicateRisk;
use self::duplicates::InProgress;
use self::proven::Priority;
use self::scopes::ScopeKind;
use crate::window::WindowPermit;

/// A job and its lease.
#[derive(Debug)]
pub(crate) struct ActiveJob {
    pub(crate) job: Box<Job>,
    pub(crate) lease: JobLease,
    /// Keeps duplicates of the job out of this worker, until it is dropped.
    pub(crate) in_progress: InProgress,
    /// The duplicate risk at the time of the pull.
    pub(crate) initial_risk: DuplicateRisk,
    /// When the nats-server stored the job.
    pub(crate) stored_at: Timestamp,
    pub(crate) priority: Priority,
    /// Whether the job was already moved to another MX host because one had a problem.
    pub(crate) was_moved: bool,
    /// The last tenant scope whose rate limit the job has passed.
    pub(crate) passed_scope: Option<ScopeKind>,
    pub(crate) times: Times,
    /// The job's share of the window. Dropping it frees the share.
    pub(crate) window_permit: WindowPermit,
}

impl ActiveJob {
    /// The job's flow, which is its key in every fair queue.
    pub(crate) fn flow(&self) -> Flow {
        Flow {
            class: self.job.class,
            tenant: Some(self.job.tenant.clone()),
            is_proven: self.has_priority(),
        }
    }

    /// Whether it goes before its tenant's jobs for unproven domains.
    pub(crate) fn has_priority(&self) -> bool {
        match self.priority {
            Priority::Proven => true,
            Priority::Sparse { until } => Instant::now() < until,
            Priority::Unproven => false,
        }
    }

    /// Whether its domain had recently accepted mail when the job was pulled.
    pub(crate) fn has_proven_domain(&self) -> bool {
        matches!(self.priority, Priority::Proven)
    }

    /// The current duplicate risk. It rises if the job lease may have become shared.
    pub(crate) fn duplicate_risk(&self) -> DuplicateRisk {
        if self.lease.may_be_shared() {
            self.initial_risk.max(DuplicateRisk::MayBeElsewhere)
        } else {
            self.initial_risk
        }
    }

    /// Returns the job to the queue for immediate redelivery. Does not count as an attempt.
    pub(crate) async fn give_back(self) {
        // The job may be pulled again before `release` returns, and must not count as a duplicate.
        drop(self.in_progress);
        self.lease.release().await;
    }

    /// Returns the job to the queue for redelivery after `delay`. Does not count as an attempt.
    pub(crate) async fn requeue_after(self, delay: Duration) {
        self.lease.requeue_after(delay).await;
    }
}

/// The times of a job's steps in this worker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// It was stored, or came due.
    pub(crate) stored: Timestamp,
    /// It was pulled from the queue.
    pub(crate) pulled: Timestamp,
    /// A session took it from the site's queue, with a rate-limit token.
    pub(crate) taken: Option<Timestamp>,
    /// The start and end of connecting, if it was the first job on its connection.
    pub(crate) connecting: Option<(Timestamp, Timestamp)>,
    /// Sending began.
    pub(crate) sending: Option<Timestamp>,
}

impl Times {
    /// The times of a job that was just pulled.
    pub(crate) fn new(stored: Timestamp, pulled: Timestamp) -> Self {
        Self { stored: stored.min(pulled), pulled, taken: None, connecting: None, sending: None }
    }
}
