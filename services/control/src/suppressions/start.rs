//! Opens the suppression list, and starts the task that adds to it.

use std::sync::Arc;

use access::memory::Memory;
use anyhow::Context as _;
use model::{Clock, DirectoryRecord};
use queue::Queue;
use records::{Directory, Erasures};
use redis_state::History;
use runtime::Tasks;
use suppression::{Rules, Suppressions};

use super::{SuppressionsService, Writer, unnamed};
use crate::follow;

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
    (directory, erasures): (Directory<DirectoryRecord>, Erasures),
    history: &History,
    clock: Arc<dyn Clock>,
    memory: &Arc<Memory>,
    tasks: &Tasks,
) -> anyhow::Result<SuppressionsService> {
    let store = queue.suppressions().await;
    let store = store.context("open the suppression list")?;
    let writer = Arc::new(Writer::new(store, deps.known, deps.rules, clock));
    let (reader, until) = (queue.event_reader(), tasks.shutdown().clone());
    let suppressing =
        follow::suppressions::run(reader, Arc::clone(&writer), directory, erasures, until);
    tasks.spawn("suppress by events", suppressing);
    let naming = unnamed::run(Arc::clone(&writer), history.clone());
    let naming = tasks.shutdown().token().run_until_cancelled_owned(naming);
    tasks.spawn("find addresses of suppressions", naming);
    Ok(SuppressionsService { writer, memory: Arc::clone(memory), tasks: tasks.clone() })
}
