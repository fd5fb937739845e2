//! A nats-server is cut off from the other two, but its clients still reach it. They move to another server.

use std::time::Duration;

use queue::{Queue, Settings};
use tests::{Relay, Routes, Setup, eventually};

use crate::PROGRAM;
use crate::support::broker;

const NODES: usize = 3;
const ISOLATED: usize = 0;
/// A leader takes up to 20 seconds to step down, and the client may choose the same server again.
const MOVED_WITHIN: Duration = Duration::from_secs(90);

#[tokio::test]
async fn clients_leave_an_isolated_server() -> anyhow::Result<()> {
    let routes = Routes::start(NODES).await?;
    let setup = Setup::new(PROGRAM).on_three_nodes().routed_through(&routes).saying_anything();
    let mut cluster = setup.start_with(0).await?;
    let url = cluster.stack()?.nats()[ISOLATED].url.clone();
    let queue = Queue::connect(Settings { replicas: NODES, ..broker::settings(&url) }).await?;
    let mut connections = queue.connections();
    queue.missing().await?;
    connections.mark_unchanged();

    (0..NODES).flat_map(|other| routes.between(ISOLATED, other)).for_each(Relay::stall);
    eventually("the queue works over a new connection", MOVED_WITHIN, async || {
        Ok((connections.has_changed()? && queue.missing().await.is_ok()).then_some(()))
    })
    .await?;
    routes.restore();
    cluster.finish().await
}
