//! Posts events to the tenants' endpoints (ADR 54).
//!
//! The path of an event: [`fan_out`] reads it from EVENTS, and stores it in a [`request`] in the outbox of each webhook
//! that wants it, if there is [`capacity`]. A tenant's burst waits in its [`inbox`] first. [`senders`] runs a [`sender`]
//! for each webhook of this process, which reads the outbox at the [`backoff`] that the endpoint allows, and builds a
//! [`body`]. The [`client`] signs and posts it, to an address that the [`address_filter`] allows.
//!
//! Invariants: an event reaches its endpoint, or the webhook's record says since when some are missing ([`gaps`]). No
//! shared component ever waits for an endpoint, or for one tenant's backlog.

mod address_filter;
mod attempts;
mod backoff;
mod body;
mod capacity;
mod client;
mod fan_out;
mod gaps;
mod inbox;
mod json;
mod pending_request;
mod replay;
mod request;
mod sender;
mod senders;
mod signature;
mod state;
mod test_requests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::StoredWebhook;
use model::Clock;
use queue::{EventRecorder, Outbox, Outboxes, Topic};
use records::{Directory, Erasures, Feed};
use runtime::Tasks;

use self::capacity::OutboxCapacity;
use self::client::ClientSettings;
use crate::Deps;
use crate::config::WebhooksConfig;
use crate::metrics::WebhookMetrics;

/// The delay before a failed call to the queue is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What all tasks of webhooks share.
struct Shared {
    directory: Directory<StoredWebhook>,
    outboxes: Outboxes,
    room: OutboxCapacity,
    feed: Feed,
    erasures: Erasures,
    recorder: EventRecorder,
    client: Arc<ClientSettings>,
    disable_after: Duration,
    clock: Arc<dyn Clock>,
    metrics: WebhookMetrics,
    tasks: Tasks,
}

impl Shared {
    /// Removes a request that is done. Tries until shutdown, because it would be repeated otherwise.
    async fn remove(&self, number: u64) {
        while let Err(error) = self.outboxes.remove(number).await
            && !self.tasks.shutdown().is_requested()
        {
            tracing::debug!(%error, "webhook request not removed yet");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Starts the tasks that send webhooks.
pub(crate) async fn start(
    config: WebhooksConfig,
    deps: &Deps,
    directory: Directory<StoredWebhook>,
    feed: Feed,
    erasures: Erasures,
    tasks: &Tasks,
) -> anyhow::Result<()> {
    let queue = &deps.queue;
    let client = Arc::new(ClientSettings::new(&config, deps)?);
    let outboxes = queue.open_outboxes().await.context("open the outboxes")?;
    let notices = outboxes.notices().await.context("follow the outboxes")?;
    let tests = queue.requests(Topic::WebhookTest).await.context("wait for tests")?;
    let (running, heartbeats) = queue.webhook_senders();
    tasks.spawn_until_shutdown("find other senders", heartbeats);
    let (recorder, record) = queue.event_recorder(api::encode_batch);
    tasks.spawn_until_shutdown("record events of webhooks", record);
    let testing = test_requests::answer(tests, Arc::clone(&client), tasks.clone());
    tasks.spawn_until_shutdown("answer tests", testing);
    let shared = Arc::new(Shared {
        directory,
        room: OutboxCapacity::new(outboxes.clone()),
        outboxes,
        feed,
        erasures,
        recorder,
        client,
        disable_after: config.disable_after,
        clock: Arc::clone(&deps.clock),
        metrics: WebhookMetrics::new(&deps.metrics),
        tasks: tasks.clone(),
    });
    tasks.spawn_draining("queue webhooks", fan_out::run(Arc::clone(&shared)));
    let watching = gaps::watch(Arc::clone(&shared), running.clone());
    tasks.spawn_until_shutdown("watch for gaps", watching);
    tasks.spawn_vital("run senders", senders::run(shared, running, notices));
    Ok(())
}

/// All webhooks that this build can read.
fn readable(
    directory: &Directory<StoredWebhook>,
) -> impl Iterator<Item = Arc<StoredWebhook>> + use<> {
    let records = directory.list(&api::webhook_prefix(None));
    records.into_iter().filter_map(|(_, record)| record.value.ok())
}

fn outbox(webhook: &StoredWebhook) -> Outbox {
    Outbox { tenant: webhook.tenant.clone(), webhook: webhook.id }
}

fn time(wire: Option<prost_types::Timestamp>) -> Option<model::Timestamp> {
    api::timestamp_from_wire(&wire?)
}
