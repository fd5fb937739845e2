//! Decides when a deferred job is retried.

use std::time::Duration;

use model::Timestamp;
use rand::RngExt as _;

/// Retry delays, each with up to 20 % jitter. Jobs that failed together must not come due together.
#[derive(Debug, Clone)]
pub struct Backoff {
    delays: Vec<Duration>,
}

impl Backoff {
    /// Takes the delays before the second, third, ... attempt. Needs at least one.
    pub(crate) fn new(delays: Vec<Duration>) -> Result<Self, &'static str> {
        if delays.is_empty() || delays.iter().any(Duration::is_zero) {
            return Err(
                "must be one or more durations longer than 0, such as [\"1min\", \"5min\"]",
            );
        }
        Ok(Self { delays })
    }

    /// When to retry after attempt number `attempt` (from 1) failed at `now`. `None` if the job
    /// expires first, at `end`. A retry that would be slightly too late is moved to before `end`.
    pub(crate) fn next(&self, attempt: u32, now: Timestamp, end: Timestamp) -> Option<Timestamp> {
        let index = (attempt.max(1) as usize - 1).min(self.delays.len() - 1);
        let delay = self.delays[index].mul_f64(rand::rng().random_range(0.8..=1.2));
        let left = Duration::try_from(end.duration_since(now)).unwrap_or_default();
        let last = left.mul_f64(rand::rng().random_range(0.8..=0.95));
        let delay = if delay < left { delay } else { last.max(delay / 2) };
        now.checked_add(delay).ok().filter(|next| *next < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_with_jitter_and_the_last_repeats() {
        let backoff = Backoff::new([60, 600].map(Duration::from_secs).into()).unwrap();
        let start = Timestamp::from_second(1_700_000_000).unwrap();
        for (attempt, range) in [(1, 48..=72), (2, 480..=720), (9, 480..=720)] {
            let pauses: Vec<i64> = (0..200)
                .map(|_| backoff.next(attempt, start, Timestamp::MAX).unwrap())
                .map(|next| next.as_second() - start.as_second())
                .collect();
            assert!(
                pauses.iter().all(|pause| range.contains(pause)),
                "attempt {attempt}: {pauses:?}"
            );
            assert!(pauses.iter().max() > pauses.iter().min(), "attempt {attempt} has no jitter");
        }
    }

    #[test]
    fn the_last_attempt_comes_before_expiry() {
        let backoff = Backoff::new(vec![Duration::from_secs(300)]).unwrap();
        let start = Timestamp::from_second(1_700_000_000).unwrap();
        for (left, range) in [(1000, 240..=360), (230, 184..=219), (100, 0..=0)] {
            let end = start.checked_add(Duration::from_secs(left)).unwrap();
            for _ in 0..200 {
                let next = backoff.next(1, start, end).unwrap_or(start);
                let pause = next.as_second() - start.as_second();
                assert!(range.contains(&pause), "{pause} of {left}");
            }
        }
    }
}
