//! Decides which jobs of a slow site return to the queue, and for how long.
//!
//! A window is small, and all sites of a lane share it. If a slow site filled it, the other sites would have to wait.
//! So if the jobs of a site wait longer than [`SLOW_AFTER`], or certainly will, the site keeps a share of them. The
//! others are postponed: they return to the queue as a schedule, without an attempt. While the site stays slow, new
//! jobs above its share are postponed at once. So a backlog for a slow site passes quickly through the window, and
//! the jobs behind it have their turn within seconds.
//!
//! If a site sends nothing, its jobs return after a time that doubles, and only a limited number in each second. So a
//! million jobs for a provider that has stopped do not keep the queue busy (ADR 11).
//!
//! A site can be slow but still send, because its provider has a limit or is far away. Such a site must always have
//! jobs to send. It keeps as many as it can send until postponed jobs return. These return at the speed of the site,
//! plus a quarter (ADR 11). The speed is measured from the first seconds on, and corrected later. A site may also be
//! slow for a few seconds only, for example after a worker died that had its connections. So at first many jobs
//! return in a second, and the number halves each time that the waiting time doubles.
//!
//! A site is not slow if its jobs wait because the worker is short of CPU. Postponing them would leave the worker idle
//! later (ADR 56).

mod send_rate;

use std::time::Duration;

use model::Class;
use rand::RngExt as _;
use tokio::time::Instant;

use self::send_rate::{FORECAST_FACTOR, SendRate};
use crate::job::window::SLOW_AFTER;

/// The longest time that a site counts as slow after it was last found slow. During this time, jobs
/// above its share are postponed at once.
const SLOW_STATE_TTL: Duration = Duration::from_secs(30);
const INITIAL_DELAY: Duration = Duration::from_secs(15);
/// 15 s doubled seven times is 32 minutes.
const MAX_DOUBLINGS: u32 = 7;

/// Postponed jobs return at this multiple of the send rate, so that the site always has jobs.
const RETURN_RATE_FACTOR: f64 = 1.25;
/// Jobs per second that return to a silent site. Also the initial minimum for a site that sends.
const PROBE_RATE: f64 = 125.0;
/// While a site's rate is still growing, its jobs return faster by this factor each second, for at most
/// [`MAX_GROWTH_SECONDS`]. Otherwise a campaign would go on at the starting rate.
const GROWTH_PER_SECOND: f64 = 1.2;
const MAX_GROWTH_SECONDS: f64 = 30.0;
/// A growing site needs about this many times as many jobs until the first ones return.
const GROWING_CAPACITY_FACTOR: f64 = 4.0;
/// The longest delay of a postponed job.
const MAX_DELAY: Duration = Duration::from_secs(135 * 60);
/// Jobs that would exceed [`MAX_DELAY`] return in groups of this size. A group shares a schedule
/// (ADR 18).
const GROUP_SIZE: usize = 64;

/// The minimum delays of postponed jobs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MinDelays {
    /// For a site that sends. It must not run out of jobs.
    pub(crate) sending: Duration,
    /// For a site that sends nothing.
    pub(crate) silent: Duration,
}

impl MinDelays {
    pub(crate) fn of(self, postponing: &Postponing) -> Duration {
        match postponing.is_sending() {
            true => self.sending,
            false => self.silent,
        }
    }
}

/// Tracks whether a site is slow, and when its postponed jobs return.
#[derive(Debug, Default)]
pub(crate) struct Postponing {
    /// Whether the site is slow only because its rate is still growing.
    pub(super) is_growing: bool,
    send_rate: SendRate,
    /// The return time for the next postponed bulk job.
    next_bulk: Option<Instant>,
    /// The return time for the next postponed transactional job. It does not wait for bulk jobs.
    next_transactional: Option<Instant>,
    /// The start of the latest period in which bulk jobs return without a gap. May be in the
    /// future.
    return_from: Option<Instant>,
    /// The return time of the current group (see [`GROUP_SIZE`]), and how many more jobs fit into
    /// it.
    random_group: Option<(Instant, usize)>,
    /// Jobs postponed since the last call of `update_delay`.
    postponed: usize,
    /// The minimum delay that applied to the last postponed job.
    min_delay: Duration,
    /// The latest return time of any postponed job.
    last_return: Option<Instant>,
    doublings: u32,
    last_doubled: Option<Instant>,
    slow_until: Option<Instant>,
    /// Waiting before this time does not count against the site.
    started_over_at: Option<Instant>,
}

impl Postponing {
    /// Decides whether the site is slow. Returns the base delay for its jobs, or `None` if it keeps
    /// up. `oldest` is the arrival time of the oldest of the `waiting` jobs.
    pub(crate) fn update_delay(
        &mut self,
        oldest: Option<Instant>,
        waiting: usize,
        now: Instant,
    ) -> Option<Duration> {
        let oldest = oldest.and(oldest.max(self.started_over_at));
        let waited = oldest.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        let known_delay = self.known_delay(now);
        // Postponed jobs count, too: the jobs that remain are new, so their age hides the backlog.
        let postponed = std::mem::take(&mut self.postponed);
        let is_silent = known_delay.is_some() && postponed > 0 && !self.is_sending();
        if waited < SLOW_AFTER && !self.send_rate.is_too_slow_for(waiting + postponed) && !is_silent
        {
            if known_delay.is_none() {
                self.doublings = self.doublings.min(self.remaining_doublings(now));
            }
            return known_delay;
        }
        let base = INITIAL_DELAY * 2u32.pow(self.doublings);
        self.slow_until = Some(now + base.min(SLOW_STATE_TTL));
        if self.last_doubled.is_none_or(|last| now.saturating_duration_since(last) >= base) {
            self.doublings = (self.doublings + 1).min(MAX_DOUBLINGS);
            self.last_doubled = Some(now);
        }
        Some(base)
    }

    /// Discards what was measured so far, because it shows the speed of the worker and not that of the site.
    pub(crate) fn start_over(&mut self, now: Instant) {
        self.send_rate.start_over();
        self.started_over_at = Some(now);
        self.slow_until = None;
    }

    /// The base delay for new jobs, or `None` if the site is not known to be slow.
    pub(crate) fn known_delay(&self, now: Instant) -> Option<Duration> {
        let is_known = self.slow_until.is_some_and(|until| now < until);
        is_known.then(|| INITIAL_DELAY * 2u32.pow(self.doublings))
    }

    /// Measures the send rate. Call it once a second with the total number of jobs taken for
    /// sending.
    ///
    /// Jobs that are already postponed keep their return times. Jobs postponed from now on wait
    /// behind the same number of jobs as before, but at the new rate.
    pub(crate) fn measure(&mut self, taken: u64, now: Instant) {
        let before = self.return_rate();
        self.send_rate.measure(taken, now);
        let after = self.return_rate();
        let first = now + self.min_delay;
        let scale = match before {
            ReturnRate::PerSecond(before) => before / after.per_second(),
            // When a site begins to send, its jobs must not return later than before.
            ReturnRate::Probing => (PROBE_RATE / after.per_second()).min(1.0),
        };
        for next in [&mut self.next_bulk, &mut self.next_transactional] {
            if let Some(next) = next.as_mut().filter(|next| **next > first) {
                *next = first + (*next - first).mul_f64(scale).min(MAX_DELAY);
            }
        }
    }

    /// Whether the site has sent jobs recently.
    pub(crate) fn is_sending(&self) -> bool {
        self.send_rate.jobs_per_second() > 0.0
    }

    /// How many jobs the site needs until postponed jobs return, or for `min_delay` if none are
    /// pending. The time has a lower limit, because jobs return in batches.
    pub(crate) fn capacity_until_return(&self, min_delay: Duration, now: Instant) -> usize {
        let until = match (self.return_from, self.next_bulk) {
            (Some(from), Some(next)) if next > now + SLOW_AFTER => {
                from.saturating_duration_since(now)
            }
            _ => min_delay,
        };
        let mut until = until.max(SLOW_AFTER * FORECAST_FACTOR);
        if self.is_growing {
            until = until.mul_f64(GROWING_CAPACITY_FACTOR);
        }
        (self.send_rate.jobs_per_second() * RETURN_RATE_FACTOR * until.as_secs_f64()) as usize
    }

    /// Assigns the delay of the next postponed job: at least `min_delay`, and about `base` or more
    /// for a silent site. A transactional job waits only behind transactional jobs. A bulk job
    /// waits behind both classes.
    pub(crate) fn next_delay(
        &mut self,
        class: Class,
        base: Duration,
        min_delay: Duration,
        now: Instant,
    ) -> Duration {
        self.min_delay = min_delay;
        self.postponed += 1;
        let backoff = self.backoff(base);
        // The time between two returns.
        let interval = Duration::from_secs_f64(1.0 / self.return_rate().per_second());
        let earliest = now + min_delay;
        let (next, behind) = match class {
            Class::Transactional => (&mut self.next_transactional, None),
            Class::Bulk => (&mut self.next_bulk, self.next_transactional),
        };
        let is_first = next.is_none_or(|next| next + SLOW_AFTER < earliest);
        let turn = [*next, behind].into_iter().flatten().fold(earliest, Instant::max);
        let delay = if turn - now < MAX_DELAY {
            let growing_for = match self.is_growing {
                true => (turn - earliest).as_secs_f64().min(MAX_GROWTH_SECONDS),
                false => 0.0,
            };
            *next = Some(turn + interval.div_f64(GROWTH_PER_SECOND.powf(growing_for)));
            backoff.max(turn - now)
        } else {
            *next = Some(now + MAX_DELAY);
            self.random_delay(earliest, now)
        };
        if is_first && class == Class::Bulk {
            self.return_from = Some(now + delay);
        }
        self.last_return = self.last_return.max(Some(now + delay));
        delay
    }

    /// A lower limit for the delay: about `base` for a silent site, otherwise zero.
    fn backoff(&self, base: Duration) -> Duration {
        match self.return_rate() {
            ReturnRate::Probing => jitter(base),
            ReturnRate::PerSecond(_) => Duration::ZERO,
        }
    }

    /// The delay for a job whose turn is beyond [`MAX_DELAY`]. Each group gets a random one.
    fn random_delay(&mut self, earliest: Instant, now: Instant) -> Duration {
        let group = self.random_group.filter(|(at, more)| *more > 0 && *at >= earliest);
        let (at, more) = group.unwrap_or_else(|| {
            let delay = MAX_DELAY.mul_f64(rand::rng().random_range(0.5..=1.0));
            (now + delay, GROUP_SIZE)
        });
        self.random_group = Some((at, more - 1));
        at - now
    }

    /// The site's send rate.
    pub(crate) fn jobs_per_second(&self) -> f64 {
        self.send_rate.jobs_per_second()
    }

    /// Whether postponed jobs are still to return. The site's state must be kept for them.
    pub(crate) fn has_pending_returns(&self, now: Instant) -> bool {
        self.last_return.is_some_and(|last| now < last + SLOW_AFTER)
    }

    /// The current return rate.
    fn return_rate(&self) -> ReturnRate {
        match self.send_rate.jobs_per_second() {
            0.0 => ReturnRate::Probing,
            send_rate => {
                let min_rate = PROBE_RATE / f64::from(2u32.pow(self.doublings));
                ReturnRate::PerSecond((send_rate * RETURN_RATE_FACTOR).max(min_rate))
            }
        }
    }

    /// The doublings to keep: none once a full base delay has passed since the last doubling.
    fn remaining_doublings(&self, now: Instant) -> u32 {
        let base = INITIAL_DELAY * 2u32.pow(self.doublings);
        match self.last_doubled {
            Some(last) if now.saturating_duration_since(last) < base => self.doublings,
            Some(_) | None => 0,
        }
    }
}

/// How fast postponed jobs return.
#[derive(Debug, Clone, Copy)]
enum ReturnRate {
    /// Jobs per second, for a site that sends.
    PerSecond(f64),
    /// [`PROBE_RATE`], for a silent site.
    Probing,
}

impl ReturnRate {
    fn per_second(self) -> f64 {
        match self {
            Self::PerSecond(rate) => rate,
            Self::Probing => PROBE_RATE,
        }
    }
}

/// A random delay around `base`, so that jobs that were postponed together do not return together.
fn jitter(base: Duration) -> Duration {
    base.mul_f64(rand::rng().random_range(0.5..=1.5))
}

#[cfg(test)]
mod tests;
