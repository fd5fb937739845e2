//! Keeps the last attempts of a webhook, for `postrider webhook attempts`.

use std::time::Duration;

use api::v1::{ListWebhookAttemptsResponse, WebhookAttempt};
use prost::Message as _;
use queue::{Outbox, Outboxes, QueueError};
use tokio::time::Instant;

const KEPT_FAILURES: usize = 50;
const KEPT_SUCCESSES: usize = 10;
/// How long attempts are collected before they are stored.
const LINGER: Duration = Duration::from_secs(1);

/// The attempts that are not stored yet, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    unstored: Vec<WebhookAttempt>,
    due: Option<Instant>,
}

impl Attempts {
    pub(super) fn push(&mut self, attempt: WebhookAttempt) {
        self.unstored.push(attempt);
        self.due.get_or_insert_with(|| Instant::now() + LINGER);
    }

    /// When to call [`store`](Self::store).
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Adds them to the stored list. If that fails, they are not listed.
    pub(super) async fn store(&mut self, outboxes: &Outboxes, outbox: &Outbox) {
        let new = std::mem::take(self).unstored;
        if !new.is_empty()
            && let Err(error) = add(outboxes, outbox, new).await
        {
            tracing::debug!(%error, "attempts of a webhook not stored");
        }
    }
}

async fn add(
    outboxes: &Outboxes,
    outbox: &Outbox,
    new: Vec<WebhookAttempt>,
) -> Result<(), QueueError> {
    let stored = ListWebhookAttemptsResponse::decode(outboxes.attempts(outbox).await?);
    let mut attempts = stored.unwrap_or_default().attempts;
    attempts.extend(new);
    attempts.sort_by_key(|attempt| std::cmp::Reverse(super::time(attempt.started_at)));
    let mut failures = 0..KEPT_FAILURES;
    let mut successes = 0..KEPT_SUCCESSES;
    attempts.retain(|attempt| {
        if attempt.succeeded { successes.next().is_some() } else { failures.next().is_some() }
    });
    let list = ListWebhookAttemptsResponse { attempts };
    outboxes.set_attempts(outbox, list.encode_to_vec().into()).await
}
