//! Distributes the events in a tenant's inbox to its webhooks (ADR 68).
//!
//! The inbox is an outbox without an endpoint. It absorbs the bursts that would keep the shared reader of EVENTS busy.
//! Each tenant has its own task for it, so a tenant with many events and many webhooks delays only itself.

use std::sync::Arc;

use api::v1::Event;
use model::Tenant;
use queue::{Outbox, QueueError};
use runtime::Shutdown;
use tokio::sync::Notify;

use super::{RETRY_DELAY, Shared, fan_out, request};

pub(super) fn of(tenant: &Tenant) -> Outbox {
    let webhook = api::inbox_id(tenant);
    let tenant = tenant.clone();
    Outbox { tenant, webhook }
}

/// Empties the inbox whenever `wake` says that it may have events, until `stop`.
pub(super) async fn run(shared: Arc<Shared>, inbox: Outbox, wake: Arc<Notify>, stop: Shutdown) {
    let mut last_read = 0;
    while stop.token().run_until_cancelled(wake.notified()).await.is_some() {
        if let Err(error) = empty(&shared, &inbox, &mut last_read, &stop).await {
            tracing::debug!(%error, tenant = %inbox.tenant, "inbox not emptied, trying again");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

async fn empty(
    shared: &Shared,
    inbox: &Outbox,
    last_read: &mut u64,
    stop: &Shutdown,
) -> Result<(), QueueError> {
    while !stop.is_requested()
        && let Some((waiting, _)) = shared.outboxes.first_after(inbox, *last_read).await?
    {
        if let Some(events) = request::decode(waiting.payload) {
            distribute(shared, &inbox.tenant, &events).await?;
            shared.remove(waiting.number).await;
        }
        *last_read = waiting.number;
    }
    Ok(())
}

/// Serves one webhook after the other, so that a tenant has one write in progress.
async fn distribute(shared: &Shared, tenant: &Tenant, events: &[Event]) -> Result<(), QueueError> {
    let events: Vec<&Event> = events.iter().collect();
    for (_, record) in shared.directory.list(&api::webhook_prefix(Some(tenant))) {
        if let Some(webhook) = record.value.ok().filter(|webhook| webhook.is_enabled()) {
            fan_out::queue(shared, &webhook, &fan_out::wanted(&webhook, &events)).await?;
        }
    }
    Ok(())
}
