//! Starts and stops the tasks of the service.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use message_log::MessageLog;
use model::Clock;
use queue::Queue;
use records::Feed;
use runtime::{Readiness, ServiceHealth, Shutdown, Tasks};
use signing::Sealer;
use telemetry::Metrics;

use crate::config::Config;
use crate::erasure_filter::ErasureFilter;
use crate::metrics::LogMetrics;
use crate::{content, log, webhooks};

/// How long shutdown waits, beyond the timeout of open requests.
const DRAIN_GRACE: Duration = Duration::from_secs(3);

/// The dependencies of the events service.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The replicated records that this process watches.
    pub records: records::Records,
    /// Decrypts the secrets of webhooks. Without it, no request can be signed.
    pub sealer: Option<Arc<Sealer>>,
    /// The message log, if there is a database.
    pub log: Option<MessageLog>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// Reports whether the service can read events.
    pub health: ServiceHealth,
    /// The metrics registry.
    pub metrics: Metrics,
}

/// Passes events on until `shutdown`. Then finishes the open requests.
pub fn run(
    config: Config,
    deps: Deps,
    shutdown: Shutdown,
) -> BoxFuture<'static, anyhow::Result<()>> {
    // Boxed, so that the body is compiled in this package (ADR 89).
    Box::pin(serve(config, deps, shutdown))
}

async fn serve(config: Config, deps: Deps, shutdown: Shutdown) -> anyhow::Result<()> {
    let tasks = Tasks::new(shutdown.child());
    let drain_deadline = config.webhooks.timeout + DRAIN_GRACE;
    let erasures = deps.records.erasures().await;
    let directory = deps.records.follow().await;
    let webhooks = deps.records.follow().await;
    // No event may be passed on before the records are loaded.
    if shutdown.is_requested() {
        return Ok(());
    }
    let feed = Feed::new(&deps.queue, erasures.clone(), directory.clone());
    webhooks::start(config.webhooks, &deps, webhooks, feed.clone(), erasures.clone(), &tasks)
        .await?;
    if let Some(message_log) = deps.log.clone() {
        let forgotten = ErasureFilter { erasures, directory };
        let metrics = Arc::new(LogMetrics::new(&deps.metrics, Arc::clone(&deps.clock)));
        content::start(message_log.clone(), forgotten.clone(), Arc::clone(&metrics), &deps, &tasks)
            .await?;
        log::start(message_log, feed, forgotten, metrics, &deps, &tasks);
    }
    let queue = deps.queue;
    let readiness = move || {
        Readiness::ready_if(queue.is_connected(), "no nats-server is connected, so webhooks wait")
    };
    tasks.spawn_draining(
        "report readiness",
        deps.health.follow(readiness, tasks.shutdown().clone()),
    );
    tracing::info!("events service running");
    tasks.shutdown().requested().await;
    if let Err(busy) = tasks.finish(drain_deadline).await {
        tracing::warn!(%busy, "events service stopped at its deadline, some webhooks will be sent again");
    }
    tasks.failure().map_or(Ok(()), Err)
}
