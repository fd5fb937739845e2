//! Detects events that nats-server has removed before they were sent (ADR 68).
//!
//! nats-server gives no notification when a message expires. So one process stores a checkpoint every few seconds: how
//! far EVENTS is read, and the oldest request of each outbox. Each check compares the last checkpoint with the streams.
//! It keeps nothing in memory, so it works the same after a restart.

use std::sync::Arc;
use std::time::Duration;

use api::internal::{WebhookBacklog, WebhookCheckpoint, WebhookRequest};
use api::{StoredWebhook, timestamp_to_wire};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::{Timestamp, WebhookId};
use prost::Message as _;
use queue::{Cursor, Outbox, OutboxSize, QueueError, Running};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::fan_out::READER;
use super::{RETRY_DELAY, Shared, readable, time};
use crate::metrics::LossReason;

/// The shortest pause between two checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the check, which reads a request of each backlog.
const PAUSE_FACTOR: u32 = 10;
const CONCURRENT_READS: usize = 16;
/// The maximum number of backlogs in a checkpoint, which must fit into a NATS message. The others are younger, and are
/// included before they expire.
const MAX_BACKLOGS: usize = 10_000;
/// How far the clock of nats-server may be ahead.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3);

/// The streams as they are now.
struct CurrentStreams {
    checkpoint: WebhookCheckpoint,
    /// The position before the oldest batch of EVENTS, and the time from which that stream has every event.
    events_begin: (Cursor, Timestamp),
    outboxes_created_at: Timestamp,
}

/// Events that a webhook has missed.
#[derive(Debug, PartialEq)]
struct Gap {
    since: Timestamp,
    loss: LossReason,
    /// An estimate.
    events: u64,
}

/// Checks forever, whenever it is this process's turn.
pub(super) async fn watch(shared: Arc<Shared>, running: watch::Receiver<Option<Running>>) {
    let mut pause = INTERVAL;
    loop {
        sleep(pause).await;
        let is_own = running.borrow().as_ref().is_some_and(|all| all.owns(b"gaps"));
        let began = Instant::now();
        if is_own && let Err(error) = check(&shared).await {
            tracing::warn!(%error, "webhooks not checked for gaps, trying again");
        }
        pause = INTERVAL.max(began.elapsed() * PAUSE_FACTOR);
    }
}

/// Checks once, however many attempts that takes.
pub(super) async fn check_until_done(shared: &Shared) {
    while let Err(error) = check(shared).await {
        tracing::warn!(%error, "webhooks not checked for gaps, trying again");
        sleep(RETRY_DELAY).await;
    }
}

/// Notes the gaps since the last checkpoint, and only then replaces it.
async fn check(shared: &Shared) -> Result<(), QueueError> {
    let present = read_streams(shared).await?;
    let last = shared.outboxes.checkpoint().await?;
    let last = WebhookCheckpoint::decode(last).unwrap_or_default();
    for webhook in readable(&shared.directory) {
        if let Some(Gap { since, loss, events }) = present.gap(&last, &webhook) {
            shared.record_missed(&webhook, since, loss, events).await;
        }
    }
    let checkpoint = present.checkpoint.encode_to_vec();
    shared.outboxes.set_checkpoint(checkpoint.into()).await
}

/// Reads the state of the streams in the order in which events move through them, so that no event is missed in
/// transit.
async fn read_streams(shared: &Shared) -> Result<CurrentStreams, QueueError> {
    let began = shared.clock.now();
    let (cursor, next_at) = shared.feed.stream().progress(READER).await?;
    let sizes = shared.outboxes.sizes(None).await?;
    let reads = stream::iter(sizes.outboxes).map(|(outbox, size)| backlog(shared, outbox, size));
    let backlogs: Vec<_> = reads.buffer_unordered(CONCURRENT_READS).try_collect().await?;
    let mut backlogs: Vec<_> = backlogs.into_iter().flatten().collect();
    backlogs.sort_unstable_by_key(|(_, backlog)| backlog.number);
    Ok(CurrentStreams {
        events_begin: shared.feed.stream().beginning().await?,
        outboxes_created_at: Timestamp::from_millisecond(sizes.created_at).unwrap_or_default(),
        checkpoint: WebhookCheckpoint {
            taken_at: Some(timestamp_to_wire(shared.clock.now())),
            cursor: cursor.to_string(),
            queued_until: Some(timestamp_to_wire(next_at.unwrap_or(began))),
            last_number: sizes.last_number,
            max_age_seconds: sizes.max_age.as_secs(),
            backlogs: backlogs.into_iter().take(MAX_BACKLOGS).collect(),
        },
    })
}

async fn backlog(
    shared: &Shared,
    outbox: Outbox,
    size: OutboxSize,
) -> Result<Option<(String, WebhookBacklog)>, QueueError> {
    let Some((oldest, stored_at)) = shared.outboxes.first_after(&outbox, 0).await? else {
        return Ok(None);
    };
    let stored_at = Some(timestamp_to_wire(stored_at));
    let request = WebhookRequest::decode(oldest.payload).unwrap_or_default();
    let backlog = WebhookBacklog {
        requests: size.requests,
        number: oldest.number,
        stored_at,
        occurred_at: request.occurred_at.or(stored_at),
    };
    Ok(Some((outbox.webhook.to_string(), backlog)))
}

impl CurrentStreams {
    /// The events that `webhook` has lost since the `last` checkpoint, which is empty if there is none.
    fn gap(&self, last: &WebhookCheckpoint, webhook: &StoredWebhook) -> Option<Gap> {
        let expired = self.expired(last, webhook.id).map(|(first, events)| Gap {
            since: webhook.gap_start(first),
            loss: LossReason::Expired,
            events,
        });
        let loss = self.unqueued_loss(last, webhook).filter(|_| webhook.is_enabled());
        let unqueued = loss.map(|loss| Gap { since: webhook.queued_until(last), loss, events: 1 });
        let gaps = expired.into_iter().chain(unqueued);
        gaps.reduce(|expired, unqueued| Gap { since: expired.since.min(unqueued.since), ..expired })
    }

    /// If requests of this outbox have expired: the time of their first event, and about how many they were.
    fn expired(&self, last: &WebhookCheckpoint, outbox: WebhookId) -> Option<(Timestamp, u64)> {
        let key = outbox.to_string();
        let before = last.backlogs.get(&key)?;
        let now = self.checkpoint.backlogs.get(&key).copied().unwrap_or_default();
        let is_gone = now.number != before.number;
        let count = before.requests.saturating_sub(now.requests).max(1);
        let has_expired = is_gone && time(before.stored_at)? <= self.expired_until(last);
        has_expired.then_some((time(before.occurred_at)?, count))
    }

    /// How events may have been lost that were not in the webhook's outbox at the `last` checkpoint.
    fn unqueued_loss(
        &self,
        last: &WebhookCheckpoint,
        webhook: &StoredWebhook,
    ) -> Option<LossReason> {
        let was_on_at = |time| webhook.enabled_at() < time;
        let (beginning, complete_since) = self.events_begin;
        if last.cursor.parse().ok() < Some(beginning) && was_on_at(complete_since) {
            return Some(LossReason::Unread);
        }
        let expired_until = self.expired_until(last);
        let last_number = self.checkpoint.last_number;
        let has_expired = match time(last.taken_at) {
            // Requests came after the checkpoint, which is a message itself, and nobody looked before they expired.
            Some(at) if at <= expired_until && last_number > last.last_number + 1 => {
                was_on_at(expired_until)
            }
            Some(_) => {
                self.expired(last, api::inbox_id(&webhook.tenant)).is_some()
                    && was_on_at(expired_until)
            }
            // The stream, or its content, was lost with the checkpoint.
            None => last_number > 0 || was_on_at(self.outboxes_created_at),
        };
        has_expired.then_some(LossReason::Expired)
    }

    /// The time up to which stored requests may have expired.
    fn expired_until(&self, last: &WebhookCheckpoint) -> Timestamp {
        let max_age =
            Duration::from_secs(last.max_age_seconds.min(self.checkpoint.max_age_seconds));
        let now = time(self.checkpoint.taken_at).unwrap_or_default() + CLOCK_TOLERANCE;
        now.saturating_sub(max_age).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
