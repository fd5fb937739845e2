//! Decides whether a site is slow, and which waitlist its postponed jobs join.
//!
//! A window is small, and all sites of a lane share it. If a slow site filled it, the other sites would have to wait.
//! So if the jobs of a site wait longer than [`SLOW_AFTER`], or certainly will, the site keeps a share of them. The
//! others are postponed: they return to the queue without an attempt, until they are recalled (ADR 73). While the site
//! stays slow, new jobs above its share are postponed at once. So a backlog for a slow site passes quickly through the
//! window, and the jobs behind it have their turn within seconds (ADR 11).
//!
//! A site is not slow if its jobs wait because the worker is short of CPU. Postponing them would only add work (ADR 56).

mod send_rate;

use std::time::Duration;

use queue::Tag;
use tokio::time::Instant;

use self::send_rate::SendRate;
use super::claim::SiteSource;
use crate::config::Transport;
use crate::job::window::SLOW_AFTER;

/// How long a site counts as slow after it was last found slow, or has postponed a job.
const SLOW_STATE_TTL: Duration = Duration::from_secs(15);

/// The things that the jobs of a site can wait for, from the narrowest to the widest. Each has its waitlists.
///
/// Thousands of sites can wait for one provider or pool. With a waitlist each, they would need too much of the worker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Causes {
    pub(super) site: Tag,
    pub(super) provider: Tag,
    pub(super) pool: Tag,
}

impl Causes {
    pub(super) fn of(site: &routing::Site, sources: &[SiteSource], transport: Transport) -> Self {
        let paths: Vec<_> = sources.iter().map(|one| &one.path).collect();
        let names: Vec<_> = sources.iter().map(|one| one.outlet.name()).collect();
        Self {
            site: Tag::of(&("site", site.as_str(), transport, &paths)),
            provider: Tag::of(&("provider", &paths)),
            pool: Tag::of(&("pool", names)),
        }
    }
}

/// Tracks whether a site is slow.
#[derive(Debug, Default)]
pub(super) struct Postponing {
    send_rate: SendRate,
    /// The jobs postponed since the site became slow.
    postponed: usize,
    slow_until: Option<Instant>,
    /// Waiting before this time does not count against the site.
    started_over_at: Option<Instant>,
}

impl Postponing {
    /// Measures the send rate. Call it once a second with the total number of jobs taken for
    /// sending.
    pub(super) fn measure(&mut self, taken: u64, now: Instant) {
        self.send_rate.measure(taken, now);
    }

    /// Decides whether the site is slow. `oldest` is the arrival time of the oldest of the `waiting` jobs.
    pub(super) fn update(&mut self, oldest: Option<Instant>, waiting: usize, now: Instant) -> bool {
        let oldest = oldest.and(oldest.max(self.started_over_at));
        let waited = oldest.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        if waited >= SLOW_AFTER || self.send_rate.is_too_slow_for(waiting) {
            self.slow_until = Some(now + SLOW_STATE_TTL);
        } else if !self.is_slow(now) {
            self.postponed = 0;
        }
        self.is_slow(now)
    }

    /// Discards what was measured so far, because it shows the speed of the worker and not that of the site.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.send_rate.start_over();
        self.started_over_at = Some(now);
        self.slow_until = None;
    }

    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.slow_until.is_some_and(|until| now < until)
    }

    /// Counts postponed `jobs`. The site stays slow: the jobs that remain are new, so their age hides the backlog.
    pub(super) fn count_postponed(&mut self, jobs: usize, now: Instant) {
        if jobs > 0 {
            self.postponed += jobs;
            self.slow_until = Some(now + SLOW_STATE_TTL);
        }
    }

    /// The jobs postponed since the site became slow.
    pub(super) fn postponed(&self) -> usize {
        self.postponed
    }

    /// The site's send rate.
    pub(super) fn jobs_per_second(&self) -> f64 {
        self.send_rate.jobs_per_second()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A site that has sent `rate` jobs a second for this many `seconds`, and the time after that.
    fn sending(rate: u64, seconds: u32) -> (Postponing, Instant) {
        let mut postponing = Postponing::default();
        let start = Instant::now();
        for second in 0..=seconds {
            postponing.measure(rate * u64::from(second), start + SECOND * second);
        }
        (postponing, start + SECOND * seconds)
    }

    #[tokio::test(start_paused = true)]
    async fn a_site_is_slow_from_a_long_wait_until_it_has_recovered() {
        let (mut postponing, now) = sending(0, 0);
        assert!(!postponing.update(Some(now), 1, now + 4 * SECOND));
        assert!(postponing.update(Some(now), 1, now + 5 * SECOND));
        postponing.count_postponed(7, now + 19 * SECOND);
        assert!(postponing.update(None, 0, now + 33 * SECOND), "it has just postponed jobs");
        assert_eq!(postponing.postponed(), 7);
        assert!(!postponing.update(None, 0, now + 34 * SECOND));
        assert_eq!(postponing.postponed(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_site_is_noticed_early() {
        let is_slow = |(mut postponing, now): (Postponing, Instant), waiting| {
            postponing.update(Some(now), waiting, now)
        };
        assert!(is_slow(sending(50, 2), 501));
        assert!(!is_slow(sending(50, 2), 499));
        assert!(!is_slow(sending(50, 1), 2000), "too early to say");
        assert!(!is_slow(sending(0, 4), 2000), "no rate measured");
    }

    #[tokio::test(start_paused = true)]
    async fn the_send_rate_is_correct_from_the_first_second() {
        for seconds in [1, 2, 5] {
            assert_eq!(sending(100, seconds).0.jobs_per_second().round(), 100.0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_site_is_judged_by_its_own_speed_after_the_worker_was_slow() {
        let start = Instant::now();
        let (mut postponing, now) = sending(10, 20);
        assert!(postponing.update(Some(start), 2000, now));
        postponing.start_over(now);
        assert!(!postponing.update(Some(start), 2000, now + 4 * SECOND));
        assert!(postponing.update(Some(start), 2000, now + 5 * SECOND));
    }
}
