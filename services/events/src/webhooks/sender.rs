//! Sends the requests in the outbox of one webhook.
//!
//! A failed request stays in the outbox, and only its next attempt is kept in memory. So after a restart, every waiting
//! request is due at once.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use api::StoredWebhook;
use api::internal::WebhookRequest;
use api::v1::WebhookState;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use model::Timestamp;
use prost::Message as _;
use queue::{Outbox, QueueError, WaitingRequest};
use runtime::Shutdown;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::client::{Client, Posted};
use super::pace::{Pace, retry_delay};
use super::{RETRY_DELAY, Shared, outbox, time};

/// The maximum number of concurrent requests to one endpoint, with single events and with batches.
const MAX_IN_FLIGHT: usize = 16;
const MAX_BATCHES_IN_FLIGHT: usize = 4;

/// A request in the outbox, and the number of its next attempt, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    number: u64,
    attempt: u32,
}

/// The state of sending for one webhook.
pub(super) struct Sender {
    shared: Arc<Shared>,
    webhook: Arc<StoredWebhook>,
    outbox: Outbox,
    client: Client,
    pace: Pace,
    /// The number of the last request that was read, and whether the outbox may have later ones.
    last_read: u64,
    has_more: bool,
    unsent: VecDeque<WaitingRequest>,
    in_flight: FuturesUnordered<JoinHandle<(Turn, Posted)>>,
    retries: BTreeSet<(Instant, Turn)>,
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
            pace: Pace::default(),
            last_read: 0,
            has_more: true,
            unsent: VecDeque::new(),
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
                self.pace.wait(RETRY_DELAY, Instant::now());
            }
            self.tidy().await;
            let due = self.next_due();
            tokio::select! {
                Some(Ok((turn, posted))) = self.in_flight.next() => self.settle(turn, posted).await,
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
            ended
                .into_iter()
                .for_each(|(_, posted)| self.attempts.push(posted.attempt));
        }
        if self.shared.current(&self.webhook).is_some() {
            self.attempts
                .store(&self.shared.outboxes, &self.outbox)
                .await;
        }
    }

    /// Takes over changes of the webhook's record. Returns whether the webhook is still on.
    fn follow_record(&mut self) -> bool {
        let Some(current) = self.shared.current(&self.webhook) else {
            return false;
        };
        let (old, new) = (&self.webhook.shown, &current.shown);
        // Somebody may have corrected what was wrong.
        if (&old.settings_sha256, old.enabled_at) != (&new.settings_sha256, new.enabled_at) {
            (self.pace, self.failing_since) = (Pace::default(), None);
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
        self.in_flight.len() < self.pace.window(max, Instant::now())
    }

    async fn start_requests(&mut self) -> Result<(), QueueError> {
        while self.has_free_slot()
            && let Some((request, attempt)) = self.next_request().await?
        {
            let (shared, webhook) = (Arc::clone(&self.shared), Arc::clone(&self.webhook));
            match WebhookRequest::decode(request.payload) {
                Ok(decoded) => {
                    let turn = Turn {
                        number: request.number,
                        attempt,
                    };
                    let sending = send(shared, self.client.clone(), webhook, decoded, turn);
                    self.in_flight
                        .push(self.shared.tasks.spawn("post a webhook", sending));
                }
                Err(error) => {
                    tracing::error!(%error, "webhook request is not readable, skipping it")
                }
            }
        }
        Ok(())
    }

    /// The next request, and the number of its attempt. Retries go first. But while the endpoint seems to be down, new
    /// requests do: a retry may fail because of its content.
    async fn next_request(&mut self) -> Result<Option<(WaitingRequest, u32)>, QueueError> {
        if self.unsent.is_empty() && self.has_more {
            let (page, has_more) = self
                .shared
                .outboxes
                .after(&self.outbox, self.last_read)
                .await?;
            self.last_read = page.last().map_or(self.last_read, |last| last.number);
            (self.unsent, self.has_more) = (page.into(), has_more);
        }
        while (!self.pace.is_open() || self.unsent.is_empty())
            && let Some(&(due, turn)) = self.retries.first()
            && due <= Instant::now()
        {
            let request = self.shared.outboxes.get(&self.outbox, turn.number).await?;
            self.retries.pop_first();
            if let Some(request) = request {
                return Ok(Some((request, turn.attempt)));
            }
        }
        Ok(self.unsent.pop_front().map(|request| (request, 1)))
    }

    /// Stores the attempts if they are due. Forgets old failures once nothing waits, so that a rare event's single
    /// failure does not switch the webhook off.
    async fn tidy(&mut self) {
        if self.attempts.due().is_some_and(|due| due <= Instant::now()) {
            self.attempts
                .store(&self.shared.outboxes, &self.outbox)
                .await;
        }
        if !self.has_more
            && self.unsent.is_empty()
            && self.in_flight.is_empty()
            && self.retries.is_empty()
        {
            self.failing_since = None;
            self.shared.note_recovery(&self.webhook).await;
        }
    }

    /// When there is something to do, even if no request ends or arrives.
    fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        let has_new = self.has_more || !self.unsent.is_empty();
        let request = has_new
            .then_some(now)
            .or(self.retries.first().map(|(due, _)| *due));
        let request = self
            .pace
            .paused_until(now)
            .or(request.filter(|_| self.has_free_slot()));
        request.into_iter().chain(self.attempts.due()).min()
    }

    async fn settle(
        &mut self,
        turn: Turn,
        Posted {
            attempt,
            retry_after,
        }: Posted,
    ) {
        let now = Instant::now();
        if attempt.succeeded {
            if self.pace.is_open() {
                self.retry_all_now();
            }
            self.pace.succeeded();
            self.failing_since = None;
            self.shared.note_recovery(&self.webhook).await;
        } else {
            let next = Turn {
                attempt: turn.attempt + 1,
                ..turn
            };
            self.retries.insert((now + retry_delay(turn.attempt), next));
            self.pace.failed(turn.attempt, now);
            self.pace.wait(retry_after.unwrap_or_default(), now);
            let since = *self.failing_since.get_or_insert(self.shared.clock.now());
            self.shared
                .note_failure(&self.webhook, &attempt, since)
                .await;
        }
        self.attempts.push(attempt);
    }

    fn retry_all_now(&mut self) {
        let now = Instant::now();
        self.retries = self.retries.iter().map(|(_, turn)| (now, *turn)).collect();
    }
}

/// Makes one attempt, and removes the request if it has succeeded.
async fn send(
    shared: Arc<Shared>,
    client: Client,
    webhook: Arc<StoredWebhook>,
    request: WebhookRequest,
    turn: Turn,
) -> (Turn, Posted) {
    let posted = client.post(&webhook, &request).await;
    if !posted.attempt.succeeded {
        shared.tally.failed();
        return (turn, posted);
    }
    let delay = shared
        .clock
        .now()
        .duration_since(time(request.occurred_at).unwrap_or_default());
    shared.tally.succeeded(delay.try_into().unwrap_or_default());
    while let Err(error) = shared.outboxes.remove(turn.number).await
        && !shared.tasks.shutdown().is_requested()
    {
        tracing::debug!(%error, "webhook request not removed yet");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    (turn, posted)
}
