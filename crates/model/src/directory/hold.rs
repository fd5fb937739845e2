//! Limits a suspension to a backlog that already waited when the guard judged it (ADR 63).

use std::collections::BTreeSet;

use jiff::Timestamp;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::JobId;

/// The jobs of a backlog that the guard holds. Jobs that were attempted, or have a `send_at`, are never among them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Hold {
    /// Only jobs that were accepted after this time.
    pub after: Timestamp,
    /// Only jobs that were accepted up to this time. It never moves.
    pub last: Timestamp,
    /// Only jobs of these cohorts.
    pub cohorts: Cohorts,
    /// The jobs for people who took mail before. They are sent.
    pub spared: BTreeSet<JobId>,
    /// One in so many jobs is sent, as a sample of the others.
    pub sample_one_in: u32,
}

/// The mail of one campaign, or without one, to one domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Cohort(pub u64);

/// Some of the cohorts of a backlog.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Cohorts {
    /// These.
    Only(BTreeSet<Cohort>),
    /// All others.
    Except(BTreeSet<Cohort>),
}

impl Hold {
    /// Whether the backlog has mail of `cohort` that was accepted at this time.
    pub fn spans(&self, accepted_at: Timestamp, cohort: Cohort) -> bool {
        let has_cohort = match &self.cohorts {
            Cohorts::Only(these) => these.contains(&cohort),
            Cohorts::Except(these) => !these.contains(&cohort),
        };
        has_cohort && self.after < accepted_at && accepted_at <= self.last
    }

    /// Whether `job` belongs to the sample.
    pub fn samples(&self, job: JobId) -> bool {
        xxh3_64(job.as_bytes()).is_multiple_of(self.sample_one_in.into())
    }

    /// Whether it holds a job that waits for its first attempt.
    pub fn holds(&self, job: JobId, accepted_at: Timestamp, cohort: Cohort) -> bool {
        self.spans(accepted_at, cohort) && !self.samples(job) && !self.spared.contains(&job)
    }
}

impl Cohort {
    /// The cohort of mail to the recipient `domain`. `campaign` can be empty.
    pub fn of(campaign: &str, domain: &str) -> Self {
        let seed = xxh3_64(campaign.as_bytes());
        Self(xxh3_64_with_seed(domain.as_bytes(), seed))
    }
}
