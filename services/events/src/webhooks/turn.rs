//! Makes one attempt to send a request, or the next part of a batch.

use std::sync::Arc;

use api::StoredWebhook;
use api::v1::{Event, EventKind};
use bytes::Bytes;

use super::client::{Client, Posted};
use super::{Shared, body, request, time};

/// A request in the outbox, and how far it has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    pub(super) number: u64,
    /// The number of the next attempt, from 1.
    pub(super) attempt: u32,
    /// How many of its first events are done.
    pub(super) done: usize,
}

/// A request that is being sent.
pub(super) struct Open {
    pub(super) turn: Turn,
    events: Vec<Event>,
}

/// The result of a turn.
pub(super) struct Ended {
    pub(super) open: Open,
    /// The size of the body.
    pub(super) bytes: usize,
    pub(super) posted: Posted,
}

impl Turn {
    pub(super) fn first(number: u64) -> Self {
        Self { number, attempt: 1, done: 0 }
    }
}

impl Open {
    pub(super) fn decode(turn: Turn, payload: Bytes) -> Option<Self> {
        request::decode(payload).map(|events| Self { turn, events })
    }

    pub(super) fn is_done(&self) -> bool {
        self.turn.done >= self.events.len()
    }

    /// Whether all events that are left tell of problems.
    pub(super) fn has_only_notices(&self) -> bool {
        let mut left = self.events.iter().skip(self.turn.done);
        left.all(|event| matches!(event.kind(), EventKind::ProblemBegan | EventKind::ProblemEnded))
    }

    /// Hides erased recipients in the next batch. Skips the events that the format cannot express after that.
    fn prepare(&mut self, shared: &Shared, webhook: &StoredWebhook) {
        let (size, mut taken) = (webhook.shown.batch_size.max(1), 0);
        for event in self.events.iter_mut().skip(self.turn.done) {
            api::hide_erased(event, |tenant, key| shared.erasures.erased_at(tenant, key));
            match body::fits_format(webhook, event) {
                true => taken += 1,
                false if taken == 0 => self.turn.done += 1,
                // The batch ends here, and the next one skips this event.
                false => break,
            }
            if taken == size {
                break;
            }
        }
    }
}

/// Posts the next events of `open`, and removes the request once all are done. `None`: it had nothing left to post.
pub(super) async fn take(
    shared: Arc<Shared>,
    client: Client,
    webhook: Arc<StoredWebhook>,
    mut open: Open,
    max_bytes: usize,
) -> Option<Ended> {
    open.prepare(&shared, &webhook);
    if open.is_done() {
        shared.remove(open.turn.number).await;
        return None;
    }
    let events = &open.events[open.turn.done..];
    let body = body::build(&webhook, events, max_bytes);
    let posted = client.post(&webhook, &body).await;
    if posted.attempt.succeeded {
        let first = time(events[0].occurred_at).unwrap_or_default();
        let delay = shared.clock.now().duration_since(first);
        shared.tally.succeeded(delay.try_into().unwrap_or_default());
        open.turn.done += body.events;
    } else {
        shared.tally.failed();
    }
    if open.is_done() {
        shared.remove(open.turn.number).await;
    }
    let bytes = body.bytes.len();
    Some(Ended { open, bytes, posted })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_an_event_of_mail_is_no_notice() {
        let kinds = [EventKind::Bounced, EventKind::ProblemBegan, EventKind::ProblemEnded];
        let events = kinds.map(|kind| Event { kind: kind.into(), ..Event::default() });
        let mut open = Open { turn: Turn::first(1), events: events.into() };
        assert!(!open.has_only_notices());
        open.turn.done = 1;
        assert!(open.has_only_notices());
    }
}
