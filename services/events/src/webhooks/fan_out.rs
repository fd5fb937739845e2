//! Reads EVENTS together with the other processes, and stores a request for each webhook that wants an event.

use std::collections::HashMap;
use std::sync::Arc;

use api::StoredWebhook;
use api::internal::WebhookRequest;
use api::v1::Event;
use bytes::Bytes;
use futures_util::future::join_all;
use model::Timestamp;
use prost::Message as _;
use queue::{Derived, Directory, QueueError};

use super::{RETRY_DELAY, Shared, body, outbox, readable, time};
use crate::batch::decode;

/// The name that all processes share, so that each batch is read by one of them.
const READER: &str = "webhooks";

/// The webhooks that are switched on, by tenant.
type Enabled = HashMap<String, Vec<Arc<StoredWebhook>>>;

/// Queues requests until shutdown. Does not read events while no webhook is switched on.
pub(super) async fn run(shared: Arc<Shared>) -> anyhow::Result<()> {
    let shutdown = shared.tasks.shutdown();
    let enabled = Derived::new(shared.directory.clone(), enabled);
    loop {
        let start = tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(()),
            start = wait_for(&shared, || first_enabled_at(&enabled.get())) => start,
        };
        let stop = async {
            tokio::select! {
                () = shutdown.requested() => {}
                () = wait_for(&shared, || enabled.get().is_empty().then_some(())) => {}
            }
        };
        let reader = shared.reader.clone().starting_at(start);
        let apply = |batches| queue_all(&shared, enabled.get(), batches);
        if let Err(error) = reader.project(READER, stop, apply).await {
            tracing::warn!(%error, name = READER, "projection of events interrupted, resuming");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        // A webhook gets no events from before it was switched on, so the position is of no use now.
        if enabled.get().is_empty()
            && let Err(error) = shared.reader.retire(READER).await
        {
            tracing::debug!(%error, "reader not removed; another process may have removed it");
        }
    }
}

fn enabled(directory: &Directory<StoredWebhook>) -> Enabled {
    let mut enabled = Enabled::new();
    for webhook in readable(directory).filter(|webhook| webhook.is_enabled()) {
        enabled
            .entry(webhook.tenant.to_string())
            .or_default()
            .push(webhook);
    }
    enabled
}

fn first_enabled_at(enabled: &Enabled) -> Option<Timestamp> {
    let webhooks = enabled.values().flatten();
    webhooks
        .filter_map(|webhook| time(webhook.shown.enabled_at))
        .min()
}

/// Calls `probe` after each change of the directory, until it returns a value.
async fn wait_for<T>(shared: &Shared, probe: impl Fn() -> Option<T>) -> T {
    shared.directory.loaded().await;
    let mut changes = shared.directory.changes();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        // This cannot fail, because the directory owns a sender.
        let _ = changes.changed().await;
    }
}

/// Returns whether to acknowledge the batches.
async fn queue_all(shared: &Shared, enabled: Arc<Enabled>, batches: Vec<Bytes>) -> bool {
    let events: Vec<Event> = batches
        .into_iter()
        .flat_map(|batch| decode(batch, &shared.erasures))
        .collect();
    let mut by_tenant = HashMap::<&str, Vec<&Event>>::new();
    for event in &events {
        by_tenant.entry(&event.tenant).or_default().push(event);
    }
    let mut queueing = Vec::new();
    for (tenant, events) in by_tenant {
        for webhook in enabled.get(tenant).into_iter().flatten() {
            let enabled_at = time(webhook.shown.enabled_at);
            let new = events
                .iter()
                .copied()
                .filter(|event| time(event.occurred_at) >= enabled_at);
            queueing.push(queue(shared, webhook, body::requests(webhook, new)));
        }
    }
    let failed = join_all(queueing).await.into_iter().find_map(Result::err);
    if let Some(error) = &failed {
        tracing::warn!(%error, "webhook requests not stored yet, trying again");
    }
    failed.is_none()
}

/// Stores the requests that the outbox has room for. The others are dropped, so that no other webhook waits.
async fn queue(
    shared: &Shared,
    webhook: &StoredWebhook,
    requests: Vec<WebhookRequest>,
) -> Result<(), QueueError> {
    if requests.is_empty() {
        return Ok(());
    }
    let (outbox, payloads) = (outbox(webhook), encode(&requests));
    let mut stored = shared.room.reserve(&outbox, &payloads).await?;
    match shared.outboxes.add(&outbox, &payloads[..stored]).await {
        Err(QueueError::Full(_) | QueueError::StorageFull(_) | QueueError::TooLarge(_)) => {
            stored = 0
        }
        added => added?,
    }
    let dropped = &requests[stored..];
    if let Some(since) = dropped
        .iter()
        .filter_map(|request| time(request.occurred_at))
        .min()
    {
        shared.tally.dropped(
            dropped
                .iter()
                .map(|request| u64::from(request.events))
                .sum(),
        );
        shared.note_missed(webhook, since).await;
    }
    Ok(())
}

pub(super) fn encode(requests: &[WebhookRequest]) -> Vec<Bytes> {
    requests
        .iter()
        .map(|request| request.encode_to_vec().into())
        .collect()
}
