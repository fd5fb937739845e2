//! What all workers have learned and counted about one scope, and the limits that follow from it.

use model::{Rate, Timestamp};
use serde::{Deserialize, Serialize};

use super::caps::{Sent, Window};
use super::connections::Connections;
use super::rate_rule::{Bounds, RateState, Replies};
use super::{DAY, HOUR, Seconds, seconds, timestamp};
use crate::{Limits, Scope};

/// After a cut, the burst is this many seconds' worth of messages. A provider that counts per
/// second would treat a larger burst as over its limit.
const BURST_AFTER_CUT: Seconds = 0.4;

/// What all workers have learned and counted about one scope. It is stored as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct State {
    scope: Scope,
    /// Grows with every change.
    pub(crate) version: u64,
    pub(crate) changed_at: Seconds,
    pub(crate) pace: RateState,
    pub(crate) connections: Connections,
    /// The messages that one connection may carry, and when that was learned.
    messages: Option<(u32, Seconds)>,
    /// The messages that the last connection had carried when one more was refused, and when that was.
    last_carried: Option<(u32, Seconds)>,
    /// The reply that caused the last cut, and its time.
    cause: Option<(String, Seconds)>,
    /// The latest temporary failure that named no limit. It becomes the cause if a lower rate
    /// helps.
    unnamed: String,
    pub(crate) sent: Sent,
}

/// The learned values of a scope. `None`: nothing was learned.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Learned {
    /// Messages per second.
    pub rate: Option<f64>,
    /// Open connections.
    pub connections: Option<u32>,
    /// Messages on one connection.
    pub messages_per_connection: Option<u32>,
    /// Nothing is sent until this time, and then only probes until the provider accepts one.
    pub paused_until: Option<Timestamp>,
    /// Whether the pause is for a block, and not for a rate limit.
    pub is_blocked: bool,
    /// The reply that caused the last cut or pause, and its time.
    pub cause: Option<(String, Timestamp)>,
}

/// One worker's observations since it last updated the state.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Observations {
    pub(crate) replies: Replies,
    /// [`RateState::valid_from`], as the worker knew it when it counted the replies.
    pub(crate) valid_from: Seconds,
    pub(crate) waited_for_connection: bool,
    /// How many connections were open when one more was refused.
    pub(crate) open_when_refused: Option<u32>,
    /// How many messages a connection had carried when one more was refused.
    pub(crate) carried_when_refused: Option<u32>,
    /// The latest refusal.
    pub(crate) reply: String,
    /// Whether the operator has requested a reset of the learned limits.
    pub(crate) is_reset: bool,
}

impl State {
    pub(crate) fn new(scope: Scope) -> Self {
        Self {
            scope,
            version: 0,
            changed_at: 0.0,
            pace: RateState::default(),
            connections: Connections::default(),
            messages: None,
            last_carried: None,
            cause: None,
            unnamed: String::new(),
            sent: Sent::default(),
        }
    }

    /// Deserializes a state, or returns why that failed.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| error.to_string())
    }

    /// Serializes the state as JSON.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The scope that this state belongs to.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The attempts in the window that ends at `now`. They are counted only while there is a cap.
    pub fn sent_in(&self, window: Window, now: Timestamp) -> u32 {
        self.sent.within(window, seconds(now))
    }

    /// The learned values that have not expired at `now`.
    pub fn learned(&self, now: Timestamp) -> Learned {
        let mut state = self.clone();
        state.forget_old(seconds(now));
        Learned {
            rate: state.pace.learned(),
            connections: state.connections.learned,
            messages_per_connection: state.messages.map(|(count, _)| count),
            paused_until: state.pace.paused_until().map(timestamp),
            is_blocked: state.pace.is_blocked(),
            cause: state.cause.map(|(reply, at)| (reply, timestamp(at))),
        }
    }

    /// Whether everything in it has expired at `now`.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        seconds(now) > self.changed_at + DAY + HOUR
    }

    /// Whether it is newer than `copy`, and differs from it in more than the counts of replies.
    pub fn supersedes(&self, copy: Option<&Self>) -> bool {
        let now = timestamp(self.changed_at);
        let nothing = Self::new(self.scope.clone());
        let copy = copy.unwrap_or(&nothing);
        self.version > copy.version
            && (self.sent != copy.sent || self.learned(now) != copy.learned(now))
    }

    /// Adopts `other` if it is newer. Counters are merged in any case: they may have diverged while
    /// Redis was down.
    pub(crate) fn merge(&mut self, other: &Self) {
        let mut sent = std::mem::take(&mut self.sent);
        sent.merge(&other.sent);
        if other.version > self.version {
            self.clone_from(other);
        }
        self.sent = sent;
    }

    /// Applies the rules to `observations`.
    pub(crate) fn observe(&mut self, observations: &Observations, given: &Limits, now: Seconds) {
        if observations.is_reset {
            let Self { version, changed_at, .. } = *self;
            let sent = std::mem::take(&mut self.sent);
            *self = Self { version, changed_at, sent, ..Self::new(self.scope.clone()) };
            return;
        }
        let Some(start) = given.start else { return };
        let before = self.pace.valid_from();
        let found_at = self.pace.unnamed.found_at();
        // Another worker may already have paused for the same overload.
        if (observations.valid_from - before).abs() < 0.001 {
            self.pace.observe(observations.replies, bounds(given), now);
        }
        if observations.replies.first.refused + observations.replies.retries.refused > 0 {
            self.unnamed.clone_from(&observations.reply);
        }
        if self.pace.unnamed.found_at() > found_at {
            self.cause = Some((std::mem::take(&mut self.unnamed), now));
        }
        let count = self.connections.count(start.connections, given.connections);
        let Replies { passed, waited, .. } = observations.replies;
        match observations.open_when_refused {
            Some(open) => self.connections.refused(open, count, now),
            // Sessions that wait for the rate occupy connections, too.
            None if observations.waited_for_connection && passed > 0 && !waited => {
                self.connections.needed(count, given.connections, now);
            }
            None => {}
        }
        let mut is_cut = observations.open_when_refused.is_some();
        // A single refusal may be caused by its message. So it takes two, and the higher count
        // applies.
        if let Some(carried) = observations.carried_when_refused
            && let Some((earlier, _)) = self.last_carried.replace((carried, now))
        {
            self.messages = Some((carried.max(earlier), now));
            is_cut = true;
        }
        if is_cut || self.pace.valid_from() > before {
            self.cause = Some((observations.reply.clone(), now));
        }
    }

    pub(crate) fn forget_old(&mut self, now: Seconds) {
        self.pace.forget_old(now);
        self.connections.forget_old(now);
        self.sent.forget_old(now);
        // This limit is never probed while it applies, so it expires early.
        self.messages.take_if(|(_, at)| now > *at + HOUR);
        self.last_carried.take_if(|(_, at)| now > *at + HOUR);
        self.cause.take_if(|(_, at)| now > *at + DAY);
    }

    /// The effective limits: the learned values, capped by the ceilings of `given`.
    pub(crate) fn limits(&self, given: &Limits) -> Limits {
        let Some(start) = given.start else {
            return *given;
        };
        let messages = self.messages.map_or(u32::MAX, |(count, _)| count);
        let limits = Limits {
            connections: self.connections.count(start.connections, given.connections),
            messages_per_connection: given.messages_per_connection.min(messages),
            ..*given
        };
        let bounds = bounds(given);
        let (rate, burst) = match self.pace.rate(bounds) {
            // Probes go one at a time, over all workers.
            rate if self.pace.paused_until().is_some() => (rate.unwrap_or(1.0).min(1.0), 1.0),
            Some(rate) if rate < bounds.ceiling && self.pace.is_searching() => (rate, rate),
            Some(rate) if rate < bounds.ceiling => (rate, rate * BURST_AFTER_CUT),
            Some(_) | None => return limits,
        };
        let rate = Some(Rate::per_second((rate * 1000.0).ceil() as u32).fraction(1, 1000));
        Limits { rate, ..limits }.with_burst(burst as u32)
    }
}

fn bounds(given: &Limits) -> Bounds {
    let start = given.start.and_then(|start| start.rate);
    Bounds {
        start: start.map(|rate| rate.per_second_f64()),
        ceiling: given.rate.map_or(f64::INFINITY, |rate| rate.per_second_f64()),
    }
}

#[cfg(test)]
mod tests {
    use model::{Path, Provider};

    use super::*;

    #[test]
    fn two_refusals_limit_the_messages_of_a_connection_for_an_hour() {
        let mut state = State::new(Scope::Path(Path {
            provider: Provider::new("google"),
            source: "eu-1".parse().unwrap(),
        }));
        let learning = Limits::until_refused();
        let now = 1e9;
        for (carried, expected) in [(1, None), (20, Some(20)), (1, Some(20)), (1, Some(1))] {
            let observations =
                Observations { carried_when_refused: Some(carried), ..Observations::default() };
            state.observe(&observations, &learning, now);
            let learned = state.learned(timestamp(now));
            assert_eq!(learned.messages_per_connection, expected);
        }
        let later = state.learned(timestamp(now + HOUR + 1.0));
        assert_eq!(later.messages_per_connection, None);
    }
}
