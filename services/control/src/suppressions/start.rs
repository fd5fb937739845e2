//! Opens the suppression list, and starts the task that adds to it.

use std::sync::Arc;

use access::memory::Memory;
use anyhow::Context as _;
use model::Clock;
use queue::Queue;
use records::Feed;
use runtime::Tasks;
use suppression::{Rules, Suppressions};

use super::{SuppressionsService, Writer, prune, unnamed};
use crate::follow;
use crate::messages::logged::LoggedMail;

/// The dependencies of the suppression list.
#[derive(Debug, Clone)]
pub struct SuppressionDeps {
    /// The whole list in memory, kept up to date.
    pub known: Suppressions,
    /// The rules for suppressing after soft bounces.
    pub rules: Rules,
}

/// Builds the service, and starts the tasks that suppress recipients from events.
pub(crate) async fn start(
    deps: SuppressionDeps,
    queue: &Queue,
    feed: Feed,
    logged: &LoggedMail,
    clock: Arc<dyn Clock>,
    memory: &Arc<Memory>,
    tasks: &Tasks,
) -> anyhow::Result<SuppressionsService> {
    let store = queue.suppressions().await;
    let store = store.context("open the suppression list")?;
    let writer = Arc::new(Writer::new(store, deps.known, deps.rules, clock));
    let suppressing =
        follow::suppressions::run(feed, Arc::clone(&writer), tasks.shutdown().clone());
    tasks.spawn_draining("suppress by events", suppressing);
    tasks.spawn_until_shutdown(
        "find addresses of suppressions",
        unnamed::run(Arc::clone(&writer), logged.clone()),
    );
    tasks.spawn_until_shutdown("prune the suppression list", prune::run(Arc::clone(&writer)));
    Ok(SuppressionsService { writer, memory: Arc::clone(memory), tasks: tasks.clone() })
}
