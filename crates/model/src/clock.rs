//! The clock as a dependency, so that tests can set the time.

use std::sync::atomic::{AtomicI64, Ordering};

use jiff::{SignedDuration, Timestamp};

/// The offset that this process adds to the system time, in milliseconds.
static CORRECTION: AtomicI64 = AtomicI64::new(0);

/// Returns the wall time. Timers use tokio's monotonic clock instead.
pub trait Clock: Send + Sync + 'static {
    /// The time now, in UTC.
    fn now(&self) -> Timestamp;
}

/// The clock of the machine, with a correction.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl SystemClock {
    /// The system time without the correction.
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that reads the machine's clock"
    )]
    pub fn uncorrected(self) -> Timestamp {
        Timestamp::now()
    }

    /// Sets the `correction` of the clock for the whole process, and returns the previous one.
    pub fn correct(self, correction: SignedDuration) -> SignedDuration {
        let milliseconds = i64::try_from(correction.as_millis()).unwrap_or_default();
        SignedDuration::from_millis(CORRECTION.swap(milliseconds, Ordering::Relaxed))
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let correction = SignedDuration::from_millis(CORRECTION.load(Ordering::Relaxed));
        let now = self.uncorrected();
        now.checked_add(correction).unwrap_or(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_correction_is_added_to_the_system_time() {
        let hour = SignedDuration::from_hours(1);
        assert_eq!(SystemClock.correct(hour), SignedDuration::ZERO);
        let before = SystemClock.uncorrected();
        assert!(SystemClock.now() >= before.checked_add(hour).unwrap());
        assert_eq!(SystemClock.correct(SignedDuration::ZERO), hour);
    }
}
