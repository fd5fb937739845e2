//! Sends the requests in the outbox of one webhook.
//!
//! A failed request stays in the outbox, and only its next attempt is kept in memory. So after a restart, every waiting
//! request is due at once, and a batch or bundle that was accepted in part is sent again whole.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::StoredWebhook;
use api::v1::WebhookState;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use model::Timestamp;
use queue::{Outbox, QueueError, WaitingRequest};
use runtime::Shutdown;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::backoff::{Backoff, retry_delay};
use super::client::{Client, PostResult};
use super::pending_request::{self, InFlightRequest, PendingRequest, RequestOutcome};
use super::state::GONE;
use super::{RETRY_DELAY, Shared, outbox, time};

/// The maximum number of concurrent requests to one endpoint, with single events and with batches.
const MAX_IN_FLIGHT: usize = 16;
const MAX_BATCHES_IN_FLIGHT: usize = 4;
/// The status with which an endpoint refuses the size of a request.
const TOO_LARGE: u32 = 413;

/// The state of sending for one webhook.
pub(super) struct Sender {
    shared: Arc<Shared>,
    webhook: Arc<StoredWebhook>,
    outbox: Outbox,
    client: Client,
    backoff: Backoff,
    /// The number of the last request that was read, and whether the outbox may have later ones.
    last_read: u64,
    has_more: bool,
    unsent: Option<WaitingRequest>,
    /// The batches and bundles whose next part is due.
    continued: VecDeque<InFlightRequest>,
    in_flight: FuturesUnordered<JoinHandle<Option<RequestOutcome>>>,
    retries: BTreeSet<(Instant, PendingRequest)>,
    /// The time of the first failure since the last success.
    failing_since: Option<Timestamp>,
    attempts: Attempts,
}

impl Sender {
    pub(super) fn new(shared: Arc<Shared>, webhook: Arc<StoredWebhook>) -> reqwest::Result<Self> {
        let is_failing = webhook.shown.state() == WebhookState::Failing;
        Ok(Self {
            client: Client::new(&shared.client)?,
            outbox: outbox(&webhook),
            backoff: Backoff::default(),
            last_read: 0,
            has_more: true,
            unsent: None,
            continued: VecDeque::new(),
            in_flight: FuturesUnordered::new(),
            retries: BTreeSet::new(),
            failing_since: time(webhook.shown.since).filter(|_| is_failing),
            attempts: Attempts::default(),
            shared,
            webhook,
        })
    }

    /// Sends until `stop`, or until the webhook is off. `wake` says that the outbox may have new requests.
    pub(super) async fn run(mut self, wake: Arc<Notify>, stop: Shutdown) {
        while !stop.is_requested() && self.follow_record() {
            if let Err(error) = self.start_requests().await {
                tracing::debug!(%error, "outbox not read, trying again");
                self.backoff.wait(RETRY_DELAY, Instant::now());
            }
            self.flush_and_prune().await;
            let due = self.next_due();
            tokio::select! {
                Some(ended) = self.in_flight.next() => if let Ok(Some(ended)) = ended {
                    self.settle(ended).await;
                },
                () = wake.notified() => self.has_more = true,
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                () = stop.requested() => {}
            }
        }
        // Otherwise a tenant could hold any number of connections, by adding and removing webhooks.
        if self.shared.current(&self.webhook).is_none() {
            return self.in_flight.iter().for_each(JoinHandle::abort);
        }
        while let Some(ended) = self.in_flight.next().await {
            if let Ok(Some(ended)) = ended {
                self.attempts.push(ended.posted.attempt);
            }
        }
        if self.shared.current(&self.webhook).is_some() {
            self.attempts.store(&self.shared.outboxes, &self.outbox).await;
        }
    }

    /// Applies changes of the webhook's record. Returns whether the webhook is still on.
    fn follow_record(&mut self) -> bool {
        let Some(current) = self.shared.current(&self.webhook) else {
            return false;
        };
        let old = &self.webhook.shown;
        let new = &current.shown;
        // The owner may have fixed the problem, so reset the backoff.
        if (&old.settings_sha256, old.enabled_at) != (&new.settings_sha256, new.enabled_at) {
            self.backoff = Backoff::default();
            self.failing_since = None;
            self.retry_all_now();
        }
        self.webhook = current;
        self.webhook.is_enabled()
    }

    fn has_free_slot(&self) -> bool {
        let max = match self.webhook.shown.batch_size {
            0 | 1 => MAX_IN_FLIGHT,
            _ => MAX_BATCHES_IN_FLIGHT,
        };
        self.in_flight.len() < self.backoff.window(max, Instant::now())
    }

    async fn start_requests(&mut self) -> Result<(), QueueError> {
        while self.has_free_slot() {
            let open = match self.continued.pop_front() {
                Some(open) => Some(open),
                None => match self.next_request().await? {
                    Some((turn, request)) => InFlightRequest::decode(turn, request.payload),
                    None => break,
                },
            };
            let Some(open) = open else { continue };
            let shared = Arc::clone(&self.shared);
            let webhook = Arc::clone(&self.webhook);
            let max_bytes = self.backoff.max_bytes(Instant::now());
            let sending =
                pending_request::take(shared, self.client.clone(), webhook, open, max_bytes);
            self.in_flight.push(self.shared.tasks.spawn("post a webhook", sending));
        }
        Ok(())
    }

    /// The next request, and its turn. Retries go first. But while the endpoint seems to be down, new requests do: a
    /// retry may fail because of its content.
    async fn next_request(
        &mut self,
    ) -> Result<Option<(PendingRequest, WaitingRequest)>, QueueError> {
        if self.unsent.is_none() && self.has_more {
            let next = self.shared.outboxes.first_after(&self.outbox, self.last_read).await?;
            self.unsent = next.map(|(request, _)| request);
            self.last_read = self.unsent.as_ref().map_or(self.last_read, |next| next.number);
            self.has_more = self.unsent.is_some();
        }
        while (!self.backoff.is_open() || self.unsent.is_none())
            && let Some(&(due, turn)) = self.retries.first()
            && due <= Instant::now()
        {
            let request = self.shared.outboxes.get(&self.outbox, turn.number).await?;
            self.retries.pop_first();
            if let Some(request) = request {
                return Ok(Some((turn, request)));
            }
        }
        let request = self.unsent.take();
        Ok(request.map(|request| (PendingRequest::first(request.number), request)))
    }

    /// Stores the attempts if they are due. Forgets old failures once nothing waits, so that a rare event's single
    /// failure does not switch the webhook off.
    async fn flush_and_prune(&mut self) {
        if self.attempts.due().is_some_and(|due| due <= Instant::now()) {
            self.attempts.store(&self.shared.outboxes, &self.outbox).await;
        }
        if !self.has_new_requests() && self.in_flight.is_empty() && self.retries.is_empty() {
            self.failing_since = None;
            self.shared.record_recovery(&self.webhook).await;
        }
    }

    fn has_new_requests(&self) -> bool {
        self.has_more || !self.continued.is_empty()
    }

    /// When there is something to do, even if no request ends or arrives.
    fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        let request =
            self.has_new_requests().then_some(now).or(self.retries.first().map(|(due, _)| *due));
        let request = self.backoff.paused_until(now).or(request.filter(|_| self.has_free_slot()));
        request.into_iter().chain(self.attempts.due()).min()
    }

    async fn settle(&mut self, ended: RequestOutcome) {
        let RequestOutcome { mut open, bytes, posted, has_only_notices } = ended;
        let PostResult { attempt, retry_after } = posted;
        let now = Instant::now();
        let turn = open.turn;
        if attempt.succeeded {
            if self.backoff.is_open() {
                self.retry_all_now();
            }
            self.backoff.succeeded();
            self.failing_since = None;
            self.shared.record_recovery(&self.webhook).await;
            if !open.is_round_over() {
                self.continued.push_back(open);
            } else if !open.is_done() {
                self.retry_later(turn);
            }
        } else if attempt.status == TOO_LARGE && attempt.events > 1 {
            self.backoff.too_large(bytes, now);
            self.backoff.wait(retry_after.unwrap_or_default(), now);
            self.continued.push_back(open);
        } else {
            if open.leave_for_next_round(self.webhook.shown.batch_size) && !open.is_round_over() {
                // Not among the continued ones: those would go before new requests while the endpoint seems to be down.
                requeue_remainder(&mut self.retries, open.turn, now);
            } else {
                self.retry_later(open.turn);
            }
            self.backoff.failed(turn.attempt, now);
            self.backoff.wait(retry_after.unwrap_or_default(), now);
            // A refused notice must cause no other (ADR 79). The webhooks of the tenant `operator` have no other purpose.
            if !has_only_notices || self.webhook.tenant.is_operator() || attempt.status == GONE {
                let since = *self.failing_since.get_or_insert(self.shared.clock.now());
                self.shared.record_failure(&self.webhook, &attempt, since).await;
            }
        }
        self.attempts.push(attempt);
    }

    fn retry_later(&mut self, turn: PendingRequest) {
        self.retries.insert((Instant::now() + retry_delay(turn.attempt), turn.again()));
    }

    fn retry_all_now(&mut self) {
        let now = Instant::now();
        self.retries = self.retries.iter().map(|(_, turn)| (now, *turn)).collect();
    }
}

/// Makes the rest of a bundle due. In the first round it goes before all retries: as probes, those may fail for hours.
fn requeue_remainder(
    retries: &mut BTreeSet<(Instant, PendingRequest)>,
    rest: PendingRequest,
    now: Instant,
) {
    let first = retries.first().filter(|_| rest.attempt == 1);
    let before = first.and_then(|(due, _)| due.checked_sub(Duration::from_nanos(1)));
    retries.insert((before.unwrap_or(now).min(now), rest));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_without_an_attempt_go_before_overdue_retries() {
        let due = Instant::now();
        let now = due + Duration::from_secs(60);
        let mut retries = BTreeSet::from([(due, PendingRequest::first(1).again())]);
        requeue_remainder(&mut retries, PendingRequest::first(2).again(), now);
        requeue_remainder(&mut retries, PendingRequest::first(3), now);
        assert_eq!(Vec::from_iter(retries.iter().map(|(_, turn)| turn.number)), [3, 1, 2]);
    }
}
