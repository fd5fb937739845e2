//! Enforces a minimum data rate, because a partly received message occupies memory.

use std::time::Duration;

use model::ByteSize;

/// The time that every message gets, whatever its rate.
const GRACE: Duration = Duration::from_secs(60);

/// The bytes received for one message, and the time spent waiting for them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MinRate {
    octets: u64,
    waited: Duration,
}

impl MinRate {
    /// Records received bytes.
    pub(super) fn record_bytes(&mut self, octets: usize) {
        self.octets += octets as u64;
    }

    /// Records time spent waiting for the client. Our own processing time does not count.
    pub(super) fn waited(&mut self, time: Duration) {
        self.waited += time;
    }

    /// The time left for a client that must send `min_rate` per second on average. `None` if there
    /// is no minimum.
    pub(super) fn time_left(&self, min_rate: ByteSize) -> Option<Duration> {
        let earned = self.octets.saturating_mul(1000).checked_div(min_rate.0)?;
        let all = GRACE.saturating_add(Duration::from_millis(earned));
        Some(all.saturating_sub(self.waited))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_sends_earns_time() {
        let mut pace = MinRate::default();
        let time_left = |pace: &MinRate| pace.time_left(ByteSize(1000));
        assert_eq!(time_left(&pace), Some(GRACE));
        pace.waited(GRACE);
        assert_eq!(time_left(&pace), Some(Duration::ZERO));
        pace.record_bytes(30_000);
        assert_eq!(time_left(&pace), Some(Duration::from_secs(30)));
        assert_eq!(pace.time_left(ByteSize(0)), None, "any pace will do");
    }
}
