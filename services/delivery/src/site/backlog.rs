//! The jobs of a site that are postponed, and those that were recalled for it (ADR 73).

use std::time::Duration;

use model::Class;
use queue::{Tag, Waitlist};
use tokio::time::Instant;

use super::Site;
use super::worker_waits::Bottleneck;
use crate::job::ActiveJob;
use crate::job::recalled::{KEPT_SECONDS, Recalled};

impl Site {
    /// Measures the send rate. Returns whether the site is slow, unless it has only jobs that cannot be postponed. Call it
    /// once a second.
    pub(crate) fn measure(&self) -> bool {
        let mut state = self.lock();
        let taken = state.taken;
        let oldest = state.waiting.oldest();
        let now = Instant::now();
        state.postponing.measure(taken, now);
        if state.sessions.measure_bottleneck(now) == Bottleneck::Worker {
            state.postponing.start_over(now);
        }
        let waiting = state.waiting.len();
        let has_none_to_postpone = waiting > 0 && state.waiting.postponable() == 0;
        state.postponing.update(oldest, waiting, now) && !has_none_to_postpone
    }

    /// Whether the site is known to be slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.lock().postponing.is_slow(Instant::now())
    }

    /// How many jobs the site sends in a few seconds.
    pub(crate) fn needed_jobs(&self) -> usize {
        (self.jobs_per_second() * KEPT_SECONDS) as usize
    }

    /// Sets how many jobs the site keeps: as many as it needs. The number is limited to `min..=max`,
    /// and then to the jobs of average size that fit into `bytes`. One job always fits.
    pub(crate) fn set_share(&self, min: usize, max: usize, bytes: u64) {
        let needed = self.needed_jobs();
        let mut state = self.lock();
        let size = state.waiting.memory().checked_div(state.waiting.len() as u64);
        let fit = size.and_then(|size| bytes.checked_div(size));
        let fit = fit.map_or(usize::MAX, |fit| fit.max(1) as usize);
        state.share = needed.max(min).min(max).min(fit);
    }

    /// Whether the site will send all waiting jobs `within` that time. Always false while it
    /// postpones jobs, because it then gets more than it sends.
    pub(crate) fn catches_up(&self, within: Duration) -> bool {
        let state = self.lock();
        let capacity = state.postponing.jobs_per_second() * within.as_secs_f64();
        state.postponing.postponed() == 0 && state.waiting.len() as f64 <= capacity
    }

    /// Removes the jobs above the site's share, the oldest first. Logs it once each time that the site becomes slow.
    pub(crate) fn shed(&self) -> Vec<ActiveJob> {
        let mut state = self.lock();
        let share = state.share;
        let shed = state.waiting.shed(share);
        let begins = !shed.is_empty() && state.postponing.postponed() == 0;
        state.postponing.count_postponed(shed.len(), Instant::now());
        drop(state);
        if begins {
            tracing::info!(provider = %self.provider(), "site is slow, jobs postponed");
        }
        shed
    }

    /// The thing that jobs wait for if they are postponed now. A large site has its own waitlists, so that they need not
    /// be sorted again if it fails.
    pub(crate) fn cause(&self) -> Tag {
        let state = self.lock();
        if state.postponing.postponed() > self.small_backlog {
            self.causes.site
        } else if self.pool.is_down() {
            self.causes.pool
        } else if state.sessions.are_failing(Instant::now()) {
            self.causes.site
        } else {
            self.causes.provider
        }
    }

    /// The waitlist and class of the next job, if the site waits for its first connection with the mail of one tenant.
    pub(crate) fn in_line_for(&self) -> Option<(Waitlist, Class)> {
        let state = self.lock();
        let class = state.waiting.next_class().filter(|_| state.sessions.connections() == 0)?;
        let tenant = state.waiting.sole_tenant(class)?.clone();
        drop(state);
        Some((Waitlist::new(self.cause(), &tenant), class))
    }

    /// The causes that jobs can wait for here. A job that was recalled for another one must not hold up its waitlist.
    fn current_causes(&self) -> [Option<Tag>; 3] {
        let is_failing = self.lock().sessions.are_failing(Instant::now());
        let causes = self.causes;
        [
            Some(causes.site),
            Some(causes.provider).filter(|_| !is_failing),
            Some(causes.pool).filter(|_| self.pool.is_down()),
        ]
    }

    /// Whether a recalled job still waits for the same cause if it waits here.
    pub(crate) fn keeps(&self, recalled: &Recalled) -> bool {
        self.current_causes().contains(&Some(recalled.cause()))
    }

    /// Turns recalled jobs into ordinary ones, which can be postponed: those that wait for something else by now, and
    /// those that are too many.
    pub(crate) fn release_recalled(&self) {
        let state = self.lock();
        if state.waiting.len() == state.waiting.postponable() {
            return;
        }
        drop(state);
        let causes = self.current_causes();
        let is_released = |recalled: &Recalled| {
            !causes.contains(&Some(recalled.cause())) || recalled.release_if_excess()
        };
        for mut active in self.take(|active| active.recalled.as_ref().is_some_and(is_released)) {
            active.recalled = None;
            self.push_back(active);
        }
    }

    /// Whether many jobs wait for this site, here or in the queue.
    pub(crate) fn has_backlog(&self) -> bool {
        let state = self.lock();
        let mut recalled = state.waiting.iter().filter_map(|active| active.recalled.as_ref());
        state.waiting.len().max(state.postponing.postponed()) > self.small_backlog
            || recalled.any(|one| one.cause() == self.causes.site && one.has_backlog())
    }
}
