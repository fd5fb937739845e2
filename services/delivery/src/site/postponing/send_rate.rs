//! Measures the speed of a site once a second, and decides whether it is too slow for its waiting jobs.

use std::time::Duration;

use tokio::time::Instant;

use crate::job::window::SLOW_AFTER;

/// A site below this rate, in jobs per second, counts as silent.
const MIN_RATE: f64 = 0.2;
/// The weight of past measurements is multiplied by this each second.
const DECAY_PER_SECOND: f64 = 0.8;
/// A weight that is above zero, and does not count beside a sample.
const NEGLIGIBLE: f64 = 0.001;

/// A site is slow already if its backlog will take longer than this multiple of [`SLOW_AFTER`].
const FORECAST_FACTOR: u32 = 2;
/// The weight after about two seconds of measurements. A forecast needs more than this.
const MIN_FORECAST_WEIGHT: f64 = 0.35;

/// The jobs that a site sends per second, as an exponentially weighted moving average.
#[derive(Debug, Default)]
pub(super) struct SendRate {
    sum: f64,
    /// The total weight of the samples in `sum`. It approaches 1. Dividing by it removes the bias
    /// towards zero in the first seconds.
    weight: f64,
    /// The total number of jobs taken for sending, at the last measurement.
    taken: u64,
    measured_at: Option<Instant>,
}

impl SendRate {
    /// Adds a sample. `taken` is the total number of jobs taken for sending.
    pub(super) fn measure(&mut self, taken: u64, now: Instant) {
        let sent = taken.saturating_sub(self.taken) as f64;
        self.taken = taken;
        let last = self.measured_at.replace(now);
        let elapsed = last.map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
        let is_silent = sent == 0.0 && self.weight == 0.0;
        if is_silent || elapsed.is_zero() {
            // The silence before a site begins to send does not count towards its rate.
            return;
        }
        let left = DECAY_PER_SECOND.powf(elapsed.as_secs_f64());
        self.sum = self.sum * left + sent / elapsed.as_secs_f64() * (1.0 - left);
        self.weight = self.weight * left + (1.0 - left);
        if self.jobs_per_second() < MIN_RATE {
            self.sum = 0.0;
            self.weight = 0.0;
        }
    }

    /// Keeps the rate, but only until the next sample replaces it. A forecast needs new samples.
    pub(super) fn start_over(&mut self) {
        self.sum *= NEGLIGIBLE;
        self.weight *= NEGLIGIBLE;
    }

    /// 0 for a silent site.
    pub(super) fn jobs_per_second(&self) -> f64 {
        if self.weight > 0.0 { self.sum / self.weight } else { 0.0 }
    }

    /// Whether `waiting` jobs will take far too long at this rate.
    pub(super) fn is_too_slow_for(&self, waiting: usize) -> bool {
        let longest = (SLOW_AFTER * FORECAST_FACTOR).as_secs_f64();
        self.weight > MIN_FORECAST_WEIGHT && waiting as f64 > self.jobs_per_second() * longest
    }
}
