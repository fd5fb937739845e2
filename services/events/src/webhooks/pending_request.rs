//! Makes one attempt to send a request, or the next part of a batch or a bundle.
//!
//! A bundle is sent in rounds. An event that fails is left for the next round, so it holds up no other.

use std::ops::Range;
use std::sync::Arc;

use api::StoredWebhook;
use api::v1::{Event, EventKind};
use bytes::Bytes;

use super::client::{Client, PostResult};
use super::request::{self, MAX_BUNDLE};
use super::{Shared, body, time};

/// A request in the outbox, and its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PendingRequest {
    pub(super) number: u64,
    /// The number of the next attempt, from 1. For a bundle, that of its round.
    pub(super) attempt: u32,
    /// The number of leading events that have had their first attempt.
    passed: usize,
    /// Bit masks of the events that this round must still retry, and of those that have failed in this round.
    due: u32,
    failed: u32,
}

/// A request that is being sent.
pub(super) struct InFlightRequest {
    pub(super) turn: PendingRequest,
    events: Vec<Event>,
}

/// The result of a turn.
pub(super) struct RequestOutcome {
    pub(super) open: InFlightRequest,
    /// The size of the body.
    pub(super) bytes: usize,
    pub(super) posted: PostResult,
    /// Whether all events in the body are problem notices.
    pub(super) has_only_notices: bool,
}

impl PendingRequest {
    pub(super) fn first(number: u64) -> Self {
        Self { number, attempt: 1, passed: 0, due: 0, failed: 0 }
    }

    /// The turn that repeats what has failed.
    pub(super) fn again(self) -> Self {
        Self { attempt: self.attempt + 1, due: self.due | self.failed, failed: 0, ..self }
    }
}

impl InFlightRequest {
    pub(super) fn decode(turn: PendingRequest, payload: Bytes) -> Option<Self> {
        request::decode(payload).map(|events| Self { turn, events })
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_round_over() && self.turn.failed == 0
    }

    pub(super) fn is_round_over(&self) -> bool {
        self.next().is_empty()
    }

    /// Moves past the next event, which has failed. Returns `false`, and stays, if this is a batch.
    pub(super) fn leave_for_next_round(&mut self, batch_size: u32) -> bool {
        let is_bundle = batch_size <= 1 && self.events.len() <= MAX_BUNDLE;
        if is_bundle {
            self.turn.failed |= 1 << self.next().start;
            self.pass(1);
        }
        is_bundle
    }

    /// The events from which the next body is built.
    fn next(&self) -> Range<usize> {
        let first_due = self.turn.due.trailing_zeros() as usize;
        match self.turn.due {
            0 => self.turn.passed..self.events.len(),
            _ => first_due..self.events.len().min(first_due + 1),
        }
    }

    fn pass(&mut self, events: usize) {
        match self.turn.due {
            0 => self.turn.passed += events,
            due => self.turn.due = due & (due - 1),
        }
    }

    /// Hides erased recipients in the next batch. Skips the events that the format cannot express after that.
    fn prepare(&mut self, shared: &Shared, webhook: &StoredWebhook) {
        let size = webhook.shown.batch_size.max(1) as usize;
        while !self.is_done() {
            if self.is_round_over() {
                self.turn = self.turn.again();
            }
            let next = self.next();
            for event in self.events[next.clone()].iter_mut().take(size) {
                api::hide_erased(event, |tenant, key| shared.erasures.erased_at(tenant, key));
            }
            if body::fits_format(webhook, &self.events[next.start]) {
                break;
            }
            self.pass(1);
        }
    }
}

/// Posts the next events of `open`, and removes the request once all are done. `None`: it had nothing left to post.
pub(super) async fn take(
    shared: Arc<Shared>,
    client: Client,
    webhook: Arc<StoredWebhook>,
    mut open: InFlightRequest,
    max_bytes: usize,
) -> Option<RequestOutcome> {
    open.prepare(&shared, &webhook);
    if open.is_done() {
        shared.remove(open.turn.number).await;
        return None;
    }
    let events = &open.events[open.next()];
    let body = body::build(&webhook, events, max_bytes);
    let has_only_notices = events[..body.events].iter().all(is_notice);
    let posted = client.post(&webhook, &body).await;
    if posted.attempt.succeeded {
        let first = time(events[0].occurred_at).unwrap_or_default();
        let delay = shared.clock.now().duration_since(first);
        shared.metrics.succeeded(delay.try_into().unwrap_or_default());
        open.pass(body.events);
    } else {
        shared.metrics.failed();
    }
    if open.is_done() {
        shared.remove(open.turn.number).await;
    }
    let bytes = body.bytes.len();
    Some(RequestOutcome { open, bytes, posted, has_only_notices })
}

fn is_notice(event: &Event) -> bool {
    matches!(event.kind(), EventKind::ProblemBegan | EventKind::ProblemEnded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a round in which these events fail. Returns the events that it has sent.
    fn round(open: &mut InFlightRequest, failing: &[usize]) -> Vec<usize> {
        let mut sent = Vec::new();
        while !open.is_round_over() {
            let event = open.next().start;
            sent.push(event);
            if failing.contains(&event) {
                assert!(open.leave_for_next_round(1))
            } else {
                open.pass(1)
            }
        }
        sent
    }

    #[test]
    fn each_round_of_a_bundle_repeats_only_what_has_failed() {
        let mut open = InFlightRequest {
            turn: PendingRequest::first(1),
            events: vec![Event::default(); MAX_BUNDLE],
        };
        assert_eq!(round(&mut open, &[0, 7, 31]), Vec::from_iter(0..32));
        for (failing, sent) in [(&[0, 31][..], &[0, 7, 31][..]), (&[31], &[0, 31]), (&[], &[31])] {
            assert!(!open.is_done());
            open.turn = open.turn.again();
            assert_eq!(round(&mut open, failing), sent);
        }
        assert!(open.is_done());
    }
}
