//! How much of a part of a backlog still waits, what became of the rest, and whether an outage has delayed it.

use std::time::Duration;

use model::Timestamp;

use super::{Counts, Share};

/// Mail that waits for so long without any answer from a server is in an outage.
const OUTAGE: Duration = Duration::from_secs(10);

/// What has happened to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It was accepted.
    Accepted,
    /// It was accepted, and its recipient took mail before.
    Spared,
    /// A server has answered its first attempt.
    Answered,
    /// Its first attempt has found that the address is dead.
    DeadAddress,
    /// It came back because the address is dead.
    LateDeadAddress,
    /// Its first attempt has reached no server that works.
    Unreachable,
    /// It has ended, and no server was asked.
    Ended,
}

impl Progress {
    pub(super) fn is_answer(self) -> bool {
        matches!(self, Self::Answered | Self::DeadAddress)
    }

    pub(super) fn is_dead_address(self) -> bool {
        matches!(self, Self::DeadAddress | Self::LateDeadAddress)
    }
}

/// Numbers of jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CohortResults {
    accepted: u64,
    answered: u64,
    dead_addresses: u64,
    unreachable: u64,
    ended: u64,
    /// Since when its mail waits without an answer.
    quiet_since: Timestamp,
    had_outage: bool,
    pub(super) is_held: bool,
}

impl CohortResults {
    pub(super) fn count(&mut self, progress: Progress, at: Timestamp) {
        if progress == Progress::Accepted && self.waiting() == 0 {
            self.quiet_since = self.quiet_since.max(at);
        }
        match progress {
            Progress::Accepted => self.accepted += 1,
            Progress::Answered | Progress::DeadAddress => self.answered += 1,
            Progress::Unreachable => self.unreachable += 1,
            Progress::Ended => self.ended += 1,
            Progress::Spared | Progress::LateDeadAddress => {}
        }
        self.dead_addresses += u64::from(progress.is_dead_address());
    }

    /// Notes that a server has answered about this mail, or about earlier mail of the same cohort.
    pub(super) fn note_answer(&mut self, at: Timestamp) {
        self.had_outage |= self.waiting() > 0 && elapsed(self.quiet_since, at) >= OUTAGE;
        self.quiet_since = self.quiet_since.max(at);
    }

    /// Adds the numbers of `other`. Silence says nothing about a few messages, so its outage is left out.
    pub(super) fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.answered += other.answered;
        self.dead_addresses += other.dead_addresses;
        self.unreachable += other.unreachable;
        self.ended += other.ended;
    }

    pub(super) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// The jobs that wait for their first attempt.
    pub(super) fn waiting(&self) -> u64 {
        let left = self.answered + self.unreachable + self.ended;
        self.accepted.saturating_sub(left)
    }

    /// Whether servers have answered all along, and still do.
    pub(super) fn is_moving(&self, now: Timestamp) -> bool {
        !self.had_outage
            && self.unreachable <= self.answered
            && elapsed(self.quiet_since, now) < OUTAGE
    }

    pub(super) fn dead_share(&self) -> Share {
        let counts = Counts {
            answered: self.answered,
            dead_addresses: self.dead_addresses,
            ..Counts::default()
        };
        counts.dead_share()
    }
}

/// Zero if `now` is earlier.
pub(super) fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(since).try_into().unwrap_or_default()
}
