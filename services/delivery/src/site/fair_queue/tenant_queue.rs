//! The jobs of one tenant that wait for a site: which is sent next, and which is postponed first (ADR 11).

use std::collections::VecDeque;

use tokio::time::Instant;

use super::Waiting;

/// The jobs of one tenant.
pub(super) struct TenantQueue<J> {
    fresh: VecDeque<(J, Instant)>,
    /// Jobs that came from a schedule.
    scheduled: VecDeque<(J, Instant)>,
    /// How many may be postponed.
    pub(super) postponable: usize,
    pub(super) deficit: u64,
}

impl<J: Waiting> TenantQueue<J> {
    pub(super) fn new() -> Self {
        Self { fresh: VecDeque::new(), scheduled: VecDeque::new(), postponable: 0, deficit: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.fresh.len() + self.scheduled.len()
    }

    pub(super) fn deque_for(&mut self, job: &J) -> &mut VecDeque<(J, Instant)> {
        if job.was_scheduled() { &mut self.scheduled } else { &mut self.fresh }
    }

    /// The job that came first.
    pub(super) fn first(&self) -> Option<&(J, Instant)> {
        let fronts = [self.scheduled.front(), self.fresh.front()];
        fronts.into_iter().flatten().min_by_key(|(_, since)| *since)
    }

    pub(super) fn pop(&mut self) -> Option<J> {
        let was_scheduled = self.first()?.0.was_scheduled();
        let from = if was_scheduled { &mut self.scheduled } else { &mut self.fresh };
        let (job, _) = from.pop_front()?;
        self.postponable -= usize::from(job.is_postponable());
        Some(job)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &J> {
        let jobs = self.scheduled.iter().chain(&self.fresh);
        jobs.map(|(job, _)| job)
    }

    /// Removes and returns all matching jobs.
    pub(super) fn take(&mut self, matches: impl Fn(&J) -> bool) -> Vec<J> {
        let queues = [&mut self.fresh, &mut self.scheduled].into_iter();
        let taken = queues.flat_map(|jobs| {
            let (taken, left) = std::mem::take(jobs).into_iter().partition(|(job, _)| matches(job));
            *jobs = left;
            let taken: VecDeque<(J, Instant)> = taken;
            taken
        });
        let taken: Vec<J> = taken.map(|(job, _)| job).collect();
        self.postponable -= taken.iter().filter(|job| job.is_postponable()).count();
        taken
    }

    /// Removes one postponable job: the oldest fresh one, or else the newest from a schedule.
    pub(super) fn shed(&mut self) -> Option<J> {
        let is_postponable = |(job, _): &(J, Instant)| job.is_postponable();
        let (job, _) = match self.fresh.iter().position(is_postponable) {
            Some(first) => self.fresh.remove(first)?,
            None => self.scheduled.remove(self.scheduled.iter().rposition(is_postponable)?)?,
        };
        self.postponable -= 1;
        Some(job)
    }
}
