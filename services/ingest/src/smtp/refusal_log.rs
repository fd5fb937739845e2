//! Limits how many refusals of SMTP clients are logged, so that no client fills the log or hides the refusals of
//! another.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::IpAddr;
use std::time::Duration;

use model::client_network;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The limits below apply to this time.
const WINDOW: Duration = Duration::from_secs(60);
const MAX_LINES: usize = 600;
const MAX_LINES_PER_CLIENT: usize = 60;
/// Lines with the same client and reason.
const MAX_REPEATS: usize = 5;

/// Counts the refusals of the current minute.
#[derive(Debug, Default)]
pub(super) struct RefusalLog(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    end: Option<Instant>,
    lines: usize,
    /// For each client, a hash of each logged reason.
    reasons: HashMap<IpAddr, Vec<u64>>,
    omitted: u64,
}

impl RefusalLog {
    /// Whether to log this refusal. If so, returns how many were omitted since the last line.
    pub(super) fn admit(&self, client: IpAddr, reason: impl Hash) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        reason.hash(&mut hasher);
        let client = client_network(client);
        let reason = hasher.finish();
        let now = Instant::now();
        let mut window = self.0.lock();
        if window.end.is_none_or(|end| end <= now) {
            *window =
                Window { end: Some(now + WINDOW), omitted: window.omitted, ..Window::default() };
        }
        let logged = window.reasons.get(&client).map_or(&[][..], Vec::as_slice);
        let repeats = logged.iter().filter(|one| **one == reason).count();
        if window.lines >= MAX_LINES
            || logged.len() >= MAX_LINES_PER_CLIENT
            || repeats >= MAX_REPEATS
        {
            window.omitted += 1;
            return None;
        }
        window.lines += 1;
        window.reasons.entry(client).or_default().push(reason);
        Some(std::mem::take(&mut window.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_refusals_hides_no_other_client() {
        let log = RefusalLog::default();
        let client = |number: u32| IpAddr::V4(number.into());
        let same = (0..1000).filter_map(|_| log.admit(client(1), "same"));
        assert_eq!(same.count(), MAX_REPEATS);
        assert_eq!(log.admit(client(1), "another"), Some(995));
        let varied = (0..1000).filter_map(|reason| log.admit(client(2), reason));
        assert_eq!(varied.count(), MAX_LINES_PER_CLIENT);
        assert_eq!(log.admit(client(3), "same"), Some(940));
        let many = (10..10_000).filter_map(|number| log.admit(client(number), "same"));
        assert_eq!(many.count(), MAX_LINES - 67);
        tokio::time::advance(WINDOW).await;
        assert!(log.admit(client(1), "same").is_some());
    }
}
