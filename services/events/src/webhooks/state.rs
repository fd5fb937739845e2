//! Writes the state of a webhook to its record: failing, disabled, or missing events.
//!
//! A change that cannot be stored is only logged. The next request of the webhook repeats it. Only a gap must be
//! stored, because nothing would notice it again.

use std::sync::Arc;
use std::time::Duration;

use api::StoredWebhook;
use api::internal::WebhookCheckpoint;
use api::v1::{Event, EventKind, WebhookAttempt, WebhookState};
use model::Timestamp;
use prost::Message as _;

use super::Shared;
use crate::metrics::LossReason;

/// Shorter outages are not recorded, so that a flapping endpoint cannot keep the directory busy.
const FAILING_AFTER: Duration = Duration::from_secs(60);
/// The status with which an endpoint asks for no more requests.
pub(super) const GONE: u32 = 410;
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a gap is stored again. Mostly another process has changed the record, which is known at once.
const CONFLICT_DELAY: Duration = Duration::from_millis(100);

impl Shared {
    /// The current record of `webhook`. `None`: it was removed.
    pub(super) fn current(&self, webhook: &StoredWebhook) -> Option<Arc<StoredWebhook>> {
        let current = self.directory.get(&webhook.key())?.value.ok()?;
        (current.id == webhook.id).then_some(current)
    }

    /// Changes the current record of `webhook`. Returns whether that stored something.
    pub(super) async fn change(
        &self,
        webhook: &StoredWebhook,
        change: impl FnOnce(&mut StoredWebhook),
    ) -> bool {
        let key = webhook.key();
        let Some(record) = self.directory.get(&key) else {
            return false;
        };
        let Some(current) = record.value.ok().filter(|current| current.id == webhook.id) else {
            return false;
        };
        let mut changed = StoredWebhook::clone(&current);
        change(&mut changed);
        if changed == *current {
            return false;
        }
        let stored = self.directory.put(&key, &changed, Some(record.revision)).await;
        let stored = stored
            .inspect_err(|error| tracing::debug!(%error, key, "state of a webhook not stored"));
        stored.is_ok()
    }

    /// Counts lost `events`, and returns once the record says that some are missing from `since` on.
    pub(super) async fn record_missed(
        &self,
        webhook: &StoredWebhook,
        since: Timestamp,
        loss: LossReason,
        events: u64,
    ) {
        self.metrics.dropped(loss, events);
        while let Some(current) = self.current(webhook)
            && !current.has_recorded_loss(since)
        {
            if !self.change(webhook, |current| current.record_loss(since)).await {
                tokio::time::sleep(CONFLICT_DELAY).await;
            } else if current.missed_since().is_none() {
                let reason = loss.label();
                tracing::warn!(tenant = %webhook.tenant, webhook = %webhook.name, reason, %since, "webhook has missed events; replay them");
            }
        }
    }

    /// Notes that the webhook has no failing request any more.
    pub(super) async fn record_recovery(&self, webhook: &StoredWebhook) {
        let now = self.clock.now();
        let recover = |current: &mut StoredWebhook| {
            if current.shown.state() == WebhookState::Failing {
                current.set_state(WebhookState::Active, now, "");
            }
        };
        if webhook.shown.state() == WebhookState::Failing && self.change(webhook, recover).await {
            tracing::info!(tenant = %webhook.tenant, webhook = %webhook.name, "webhook no longer failing");
        }
    }

    /// Notes that `attempt` has failed, like all attempts from `since` on. May switch the webhook off.
    pub(super) async fn record_failure(
        &self,
        webhook: &StoredWebhook,
        attempt: &WebhookAttempt,
        since: Timestamp,
    ) {
        let failing_for = self.clock.now().duration_since(since).unsigned_abs();
        let result = match attempt.status {
            0 => attempt.detail.clone(),
            status => format!("the endpoint responded with {status}"),
        };
        if attempt.status == GONE {
            return self.disable(webhook, &result).await;
        }
        if failing_for >= self.disable_after {
            return self
                .disable(webhook, &format!("every request since {since:.0} has failed: {result}"))
                .await;
        }
        let fail = |current: &mut StoredWebhook| {
            if current.shown.state() == WebhookState::Active {
                current.set_state(WebhookState::Failing, since, &result);
            }
        };
        if failing_for >= FAILING_AFTER && self.change(webhook, fail).await {
            tracing::info!(tenant = %webhook.tenant, webhook = %webhook.name, result, "webhook failing");
        }
    }

    /// Records the event first, so that no webhook is off without one. A repeated event has the same id.
    async fn disable(&self, webhook: &StoredWebhook, reason: &str) {
        let now = self.clock.now();
        let enabled_at = webhook.enabled_at();
        let checkpoint = self.outboxes.checkpoint().await.unwrap_or_default();
        let checkpoint = WebhookCheckpoint::decode(checkpoint).unwrap_or_default();
        let event = Event {
            id: format!("{}:{}:disabled", webhook.id, enabled_at.as_millisecond()),
            kind: EventKind::WebhookDisabled.into(),
            occurred_at: Some(api::timestamp_to_wire(now)),
            tenant: webhook.tenant.to_string(),
            webhook: webhook.name.to_string(),
            detail: reason.to_owned(),
            ..Event::default()
        };
        let recording =
            async { self.recorder.record(event.encode_to_vec()).await.ok()?.await.ok() };
        let is_recorded =
            matches!(tokio::time::timeout(EVENT_TIMEOUT, recording).await, Ok(Some(())));
        if is_recorded
            && self.change(webhook, |current| current.disable(now, reason, &checkpoint)).await
        {
            tracing::info!(tenant = %webhook.tenant, webhook = %webhook.name, reason, "webhook switched off");
        }
    }
}
