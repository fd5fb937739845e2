//! A worker's copy of a scope's state, with its unsynchronized observations and its reservation under
//! the caps. Does no I/O.

use std::time::Duration;

use fair_queue::Flow;
use model::{Class, Domain, Reply, Tenant, Timestamp, without_addresses};

use super::block::{RefusedMail, Streak, Witness};
use super::implicit_limit::Counts;
use super::state::{Observations, State};
use super::{Seconds, seconds, timestamp};
use crate::{Bottleneck, Limits, Reason, Scope, Wait, Waiter};

/// The maximum number of characters that are kept of a reply.
const MAX_REPLY_CHARS: usize = 300;
/// One reservation takes at most 1/`RESERVATION_PART` of what is left under the caps, so that other
/// workers get some too.
const RESERVATION_PART: u32 = 8;

/// A provider's reply, classified by what it says about limits.
#[derive(Debug, Clone, Copy)]
pub enum Answer<'a> {
    /// The provider accepted the message.
    Accepted(Attempt<'a>),
    /// A failure that names no limit. Includes the reply if it is temporary and could hide a limit.
    Unnamed(Attempt<'a>, Option<&'a Reply>),
    /// A block reply to mail of this class, which applies to the whole scope. Record it before the
    /// matching [`Self::Unnamed`].
    Blocked(&'a Reply, Class, Witness),
    /// Greylisting. It counts only during a block, which ends if the provider says nothing else.
    Greylisted,
    /// A rate-limit reply.
    TooFast(&'a Reply),
    /// A reply that reports a per-connection message limit, after this many messages.
    TooManyMessages(&'a Reply, u32),
}

/// The kind of attempt that an [`Answer`] belongs to.
#[derive(Debug, Clone, Copy)]
pub enum Attempt<'a> {
    /// The first attempt for a message of this tenant.
    First(&'a Tenant),
    /// A retry for a message of this tenant.
    Retry(&'a Tenant),
    /// A connection, before any message.
    Connection,
}

#[derive(Debug)]
pub(crate) struct Tracker {
    /// The limits that the caller has given.
    pub(crate) given: Limits,
    pub(crate) state: State,
    pub(crate) observations: Observations,
    reservation: CapReservation,
    /// The size of the next reservation: twice what was used of the last one.
    demand: u32,
    /// Attempts that were spent since the last change, and not made.
    refunded: u32,
    pub(crate) refused_mail: RefusedMail,
}

/// Attempts that this worker has reserved under the caps, and may make without synchronizing.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CapReservation {
    count: u32,
    left: u32,
    at: Seconds,
    includes_bulk: bool,
}

/// A worker's pending update of the state.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) observations: Observations,
    unused: CapReservation,
    refunded: u32,
    /// The class of the mail that needs a new reservation.
    wanted: Option<Class>,
}

impl Change {
    pub(crate) fn is_empty(&self) -> bool {
        let nothing =
            Observations { valid_from: self.observations.valid_from, ..Observations::default() };
        self.observations == nothing
            && self.unused.left == 0
            && self.refunded == 0
            && self.wanted.is_none()
    }
}

impl Tracker {
    pub(crate) fn new(scope: Scope, given: Limits) -> Self {
        Self {
            given,
            state: State::new(scope),
            observations: Observations::default(),
            reservation: CapReservation::default(),
            demand: 1,
            refunded: 0,
            refused_mail: RefusedMail::default(),
        }
    }

    /// The effective limits.
    pub(crate) fn limits(&self) -> Limits {
        self.state.limits(&self.given)
    }

    /// Whether a message needs nothing but a token.
    pub(crate) fn is_plain(&self) -> bool {
        self.paused_until().is_none()
            && self.given.caps.is_empty()
            && self.given.shared_warm_up.is_none()
    }

    /// The pause or cap that stops mail of `class` at `now`.
    pub(crate) fn stop(&self, class: Class, now: Seconds) -> Option<(Bottleneck, Wait)> {
        match self.paused_until() {
            Some(until) if until > now && !self.state.pace.exempts(class) => {
                Some((Bottleneck::Pause(timestamp(until)), wait(Reason::Paused, until - now)))
            }
            Some(_) | None => self.full_cap(class, now),
        }
    }

    /// Whether `waiter` may probe at once, because it has a notice, or mail that was not refused yet.
    pub(crate) fn may_probe(&self, waiter: &dyn Waiter) -> bool {
        let is_exempt = |(flow, domain): &(Flow, Domain)| {
            flow.is_notice() || !self.refused_mail.covers(flow, domain)
        };
        self.state.pace.is_closed() && waiter.next_messages().iter().any(is_exempt)
    }

    /// The cap that stops mail of `class` at `now`.
    pub(crate) fn full_cap(&self, class: Class, now: Seconds) -> Option<(Bottleneck, Wait)> {
        if self.has_reservation(class) {
            return None;
        }
        let (cap, until) = self.state.sent.full(self.given.caps, class, now)?;
        Some((Bottleneck::Cap(cap, timestamp(until)), wait(Reason::Capped, until - now)))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.given.is_learning() && self.state.pace.is_blocked()
    }

    pub(crate) fn paused_until(&self) -> Option<Seconds> {
        self.given.start.and(self.state.pace.paused_until())
    }

    pub(crate) fn has_reservation(&self, class: Class) -> bool {
        self.reservation.left > 0
            && (self.reservation.includes_bulk || class == Class::Transactional)
    }

    /// Counts one attempt against the caps. Returns false if that needs a new reservation.
    pub(crate) fn spend(&mut self, class: Class) -> bool {
        let has_reservation = self.has_reservation(class);
        self.reservation.left -= u32::from(has_reservation);
        has_reservation || self.given.caps.is_empty()
    }

    /// Takes back a [`spend`](Self::spend) with the next change.
    pub(crate) fn refund(&mut self) {
        self.refunded += u32::from(!self.given.caps.is_empty());
    }

    /// Records the reply to an attempt that started at `began`. Returns whether it must be
    /// synchronized at once.
    pub(crate) fn record(&mut self, answer: Answer<'_>, began: Timestamp) -> bool {
        let pace = &self.state.pace;
        let is_current = match answer {
            Answer::Greylisted => pace.is_blocked(),
            _ if seconds(began) >= pace.valid_from() => true,
            Answer::Accepted(_) => pace.is_ended_by(seconds(began)),
            Answer::Blocked(_, class, _) => pace.exempts(class),
            Answer::Unnamed(..) | Answer::TooFast(_) | Answer::TooManyMessages(..) => false,
        };
        if !(self.given.is_learning() && is_current) {
            return false;
        }
        match answer {
            Answer::Accepted(attempt) => {
                self.observations.replies.streak = Streak::default();
                self.refused_mail = RefusedMail::default();
                return self.record_passed(attempt, None);
            }
            Answer::Unnamed(attempt, refusal) => {
                self.observations.replies.rejected += 1;
                return self.record_passed(attempt, refusal);
            }
            Answer::Blocked(reply, class, witness) => {
                self.observations.replies.streak += Streak::of(class, witness);
                self.record_reply(reply);
            }
            Answer::Greylisted => self.observations.replies.greylisted += 1,
            Answer::TooFast(reply) => {
                self.observations.replies.refused += 1;
                self.record_reply(reply);
            }
            Answer::TooManyMessages(reply, carried) => {
                self.observations.carried_when_refused = Some(carried);
                self.record_reply(reply);
            }
        }
        true
    }

    /// Notes a reply that names no limit, with the `refusal` if it could hide one.
    fn record_passed(&mut self, attempt: Attempt<'_>, refusal: Option<&Reply>) -> bool {
        let replies = &mut self.observations.replies;
        let (counts, tenant) = match attempt {
            Attempt::First(tenant) => (&mut replies.first, Some(tenant)),
            Attempt::Retry(tenant) => (&mut replies.retries, Some(tenant)),
            Attempt::Connection => (&mut replies.first, None),
        };
        *counts += Counts::of(tenant, refusal.map_or(0, |_| 1));
        replies.passed += 1;
        if let Some(reply) = refusal {
            self.record_reply(reply);
        }
        self.paused_until().is_some()
    }

    pub(crate) fn record_reply(&mut self, reply: &Reply) {
        let text = without_addresses(&reply.to_string());
        self.observations.reply = text.chars().take(MAX_REPLY_CHARS).collect();
    }

    /// Takes the pending observations and the unused reservation. `None` if the scope has no state
    /// and needs none: most paths never hit a limit.
    pub(crate) fn take_change(&mut self, wanted: Option<Class>) -> Option<Change> {
        let observations = Observations {
            valid_from: self.state.pace.valid_from(),
            ..std::mem::take(&mut self.observations)
        };
        let unused = std::mem::take(&mut self.reservation);
        if unused.count > 0 {
            self.demand = (unused.count - unused.left).saturating_mul(2).max(1);
        }
        let has_met_limit = observations.replies.waited
            || observations.waited_for_connection
            || !observations.reply.is_empty();
        let is_needed = self.state.version > 0 || has_met_limit || wanted.is_some();
        is_needed.then_some(Change {
            observations,
            unused,
            refunded: std::mem::take(&mut self.refunded),
            wanted,
        })
    }

    /// The state after `change`, and the reservation that it grants. Each attempt counts `weight` times.
    pub(crate) fn propose(
        &self,
        change: &Change,
        weight: u32,
        now: Seconds,
    ) -> (State, CapReservation) {
        let mut state = self.state.clone();
        state.version += 1;
        state.changed_at = now;
        state.observe(&change.observations, &self.given, now);
        state.sent.give_back(change.unused.left, change.unused.at);
        state.sent.give_back(change.refunded, now);
        let Some(class) = change.wanted else {
            return (state, CapReservation::default());
        };
        let room = |class| state.sent.room(self.given.caps, class, now);
        let count = match weight {
            1 => self.demand.min(room(class).div_ceil(RESERVATION_PART)),
            _ => room(class).min(1),
        };
        let includes_bulk = room(Class::Bulk) >= count;
        state.sent.reserve(count * weight, now);
        (state, CapReservation { count, left: count, at: now, includes_bulk })
    }

    /// Makes a proposal this worker's state.
    pub(crate) fn commit(&mut self, (state, reservation): (State, CapReservation), now: Seconds) {
        self.reservation = reservation;
        self.merge(&state, now);
    }

    /// Adopts `state` if it is newer.
    pub(crate) fn merge(&mut self, state: &State, now: Seconds) {
        let before = self.state.pace.valid_from();
        let was_closed = self.state.pace.is_closed();
        self.state.merge(state);
        self.state.forget_old(now);
        if was_closed && !self.state.pace.is_closed() {
            self.refused_mail = RefusedMail::default();
        }
        if self.state.pace.valid_from() > before {
            self.observations.replies = super::rate_rule::Replies::default();
        }
    }
}

fn wait(reason: Reason, time: Seconds) -> Wait {
    Wait { reason, retry_after: Duration::try_from_secs_f64(time).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use model::{Path, Provider};

    use super::*;

    #[test]
    fn an_attempt_that_was_not_made_leaves_its_room_under_the_cap() {
        let path = Path { provider: Provider::new("google"), source: "eu-1".parse().unwrap() };
        let class = Class::Transactional;
        let now = 1e9;
        let one_an_hour = Limits::new(None, 1).with_warm_up(4);
        let mut tracker = Tracker::new(Scope::Path(path), one_an_hour);
        let share = |tracker: &mut Tracker, wanted: Option<Class>| {
            let change = tracker.take_change(wanted).unwrap();
            assert!(!change.is_empty());
            let proposal = tracker.propose(&change, 1, now);
            tracker.commit(proposal, now);
        };
        share(&mut tracker, Some(class));
        assert!(tracker.spend(class) && tracker.stop(class, now).is_some());
        tracker.refund();
        share(&mut tracker, None);
        assert!(tracker.stop(class, now).is_none());
    }

    #[test]
    fn a_stored_reply_names_nobody() {
        let provider = Provider::new("google");
        let source = "eu-1".parse().unwrap();
        let mut tracker =
            Tracker::new(Scope::Path(Path { provider, source }), Limits::new(None, 1));
        tracker.record_reply(&Reply::new(450, None, "<ann@a.test>: too fast"));
        assert_eq!(tracker.observations.reply, "450 <[address]>: too fast");
    }
}
