//! Reports which limit stops or delays the mail of a path.

use std::sync::Arc;
use std::time::Duration;

use model::Class;
use tokio::time::Instant;

use super::PathLimiter;
use crate::learning::sharing::now;
use crate::learning::timestamp;
use crate::{Bottleneck, Reason, Wait, Waiter};

/// How long a denial counts as the path's bottleneck.
const BOTTLENECK_TTL: Duration = Duration::from_secs(2);

impl PathLimiter {
    /// Denies the mail of `waiter` during a pause, or if a cap is used up.
    pub(crate) fn check_open(&self, waiter: &Arc<dyn Waiter>) -> Result<(), Wait> {
        if self.tracker().is_plain() {
            return Ok(());
        }
        if let Some(group) = self.group() {
            group.check_open(waiter)?;
        }
        let is_exempt = self.tracker().may_probe(waiter.as_ref());
        let stop = |class| {
            let tracker = self.tracker();
            if is_exempt { tracker.full_cap(class, now()) } else { tracker.stop(class, now()) }
        };
        if stop(Class::Bulk).is_none() {
            return Ok(());
        }
        if stop(Class::Transactional).is_none() {
            waiter.skip_bulk();
        }
        stop(waiter.class()).map_or(Ok(()), |(_, wait)| Err(wait))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.tracker().is_blocked()
    }

    /// Records a denial, for [`bottleneck`](Self::bottleneck) and for learning.
    pub(crate) fn record_refusal(&self, reason: Reason) {
        let mut tracker = self.tracker();
        let mut state = self.state();
        let is_learning = tracker.given.is_learning();
        match reason {
            Reason::RateLimited => {
                state.no_token_at = Some(Instant::now());
                tracker.observations.replies.waited = is_learning;
            }
            Reason::ConnectionsInUse | Reason::SlowMxHost => {
                state.no_connection_at = Some(Instant::now());
                tracker.observations.waited_for_connection =
                    state.limits.connections < tracker.given.connections;
            }
            Reason::Paused | Reason::Capped => {}
        }
    }

    /// The limit that delays the path's mail. The rate takes precedence over the connections, because sessions that
    /// wait for tokens also use up the connections.
    pub(crate) fn bottleneck(&self) -> Option<Bottleneck> {
        if let Some(cap) = self.group().and_then(|group| group.bottleneck()) {
            return Some(cap);
        }
        let is_waited_for = !self.token_queue.is_empty();
        let tracker = self.tracker();
        let state = self.state();
        let stop = tracker.stop(Class::Bulk, now()).map(|(stop, _)| stop);
        let probing = tracker.paused_until().map(timestamp).map(Bottleneck::Pause);
        if let Some(stop) = stop.or(probing) {
            return Some(stop);
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < BOTTLENECK_TTL);
        let has_no_token =
            is_recent(state.no_token_at) || is_waited_for && state.no_token_at.is_some();
        if let Some(rate) = state.limits.rate.filter(|_| has_no_token) {
            return Some(if tracker.given.rate == Some(rate) {
                Bottleneck::Rate(rate)
            } else if tracker.state.pace.is_searching() {
                Bottleneck::GrowingRate(rate.per_second_f64())
            } else {
                Bottleneck::LearnedRate(rate.per_second_f64())
            });
        }
        let count = state.limits.connections;
        is_recent(state.no_connection_at).then(|| {
            if count < tracker.given.connections {
                Bottleneck::LearnedConnections(count)
            } else {
                Bottleneck::Connections(count)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use model::{Path, Provider, Rate};

    use super::*;
    use crate::{Limits, Scope};

    #[tokio::test(start_paused = true)]
    async fn the_bottleneck_is_the_rate_if_both_limits_refuse() {
        let path = Path { provider: Provider::new("small"), source: "mta-1".parse().unwrap() };
        let rate = Rate::per_second(5);
        let limiter = PathLimiter::new("test", Scope::Path(path), &Limits::new(Some(rate), 1));
        assert_eq!(limiter.bottleneck(), None);
        limiter.record_refusal(Reason::ConnectionsInUse);
        assert_eq!(limiter.bottleneck(), Some(Bottleneck::Connections(1)));
        limiter.record_refusal(Reason::RateLimited);
        assert_eq!(limiter.bottleneck(), Some(Bottleneck::Rate(rate)));
        tokio::time::advance(BOTTLENECK_TTL).await;
        assert_eq!(limiter.bottleneck(), None);
    }
}
