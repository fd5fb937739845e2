//! Of three nats-servers, the leader of a busy stream is killed repeatedly. Then all are killed at
//! once. No acknowledged job is lost, and each has one outcome. No process lowers the number of
//! replicas.

use anyhow::Context as _;
use async_nats::jetstream;
use postrider::local::Service;
use tests::{Cluster, PATIENCE, Setup, eventually, messages, sized};

use crate::PROGRAM;
use crate::support::broker;
use crate::support::under_fire::{Clients, survive};

const MESSAGES: usize = 500;
const WORKERS: usize = 3;
const CONNECTIONS: u32 = 6;
const NODES: usize = 3;
/// The stream whose leader dies: the simulator's gmail.example is in its lane.
const STREAM: &str = "T-h0";

#[tokio::test]
async fn a_killed_node_loses_nothing() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).with_cluster_lanes().on_three_nodes().saying_anything().configured(
            |config| {
                config.nats.lanes = 1;
                config.delivery.limits.connections = CONNECTIONS;
            },
        );
    let mut cluster = setup.start_with(WORKERS).await?;
    // The last kill hits all servers, and the others hit a leader.
    let count = messages(MESSAGES);
    let kills = sized(2, 4);
    let survived = survive(&mut cluster, Clients::Call, count, kills, async |cluster, number| {
        match kills - number {
            1 => kill_all(cluster).await,
            _ => kill_leader(cluster).await,
        }
    })
    .await?;
    let cut = kills * CONNECTIONS as usize;
    assert!(survived.duplicates.len() <= cut, "{survived:#?}");
    cluster.finish().await
}

#[tokio::test]
async fn no_process_lowers_the_replica_count() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().on_three_nodes().saying_anything();
    let mut cluster = setup.start_with(0).await?;
    cluster.start_service(&Service {
        environment: &[("POSTRIDER__NATS__REPLICAS", "1")],
        ..Service::new("forgetful", "delivery")
    })?;
    assert_eq!(cluster.ends("forgetful").await?, Some(1));
    cluster.logged("forgetful", "nats.replicas").await?;
    for (name, info) in broker::streams(cluster.nats_url()?).await? {
        assert_eq!(info.config.num_replicas, NODES, "{name}");
    }
    cluster.finish().await
}

/// Kills the node that leads [`STREAM`], and starts it again.
async fn kill_leader(cluster: &mut Cluster) -> anyhow::Result<()> {
    let leader = leader(cluster).await?;
    println!("killing node {leader}");
    cluster.stack()?.nats_mut()[leader].kill_and_restart().await
}

/// Waits for a node to lead [`STREAM`], and returns its number. The previous kill may have removed
/// the leader.
pub(crate) async fn leader(cluster: &mut Cluster) -> anyhow::Result<usize> {
    let url = cluster.nats_url()?.to_owned();
    let leader = eventually("the stream has a leader", PATIENCE, async || {
        Ok(leader_of(&url, STREAM).await.unwrap_or_default())
    })
    .await?;
    let mut servers = cluster.stack()?.nats().iter();
    let found = servers.position(|server| server.name() == leader);
    found.context("no such server")
}

/// The name of the server that leads `stream`, if any does.
async fn leader_of(url: &str, stream: &str) -> anyhow::Result<Option<String>> {
    let jetstream = jetstream::new(async_nats::connect(url).await?);
    let stream = jetstream.get_stream(stream).await?;
    let cluster = stream.cached_info().cluster.clone();
    Ok(cluster.and_then(|cluster| cluster.leader))
}

/// Kills all nodes at once, and starts them again.
pub(crate) async fn kill_all(cluster: &mut Cluster) -> anyhow::Result<()> {
    println!("killing all");
    for server in cluster.stack()?.nats_mut() {
        server.end().await?;
    }
    for server in cluster.stack()?.nats_mut() {
        server.start_again().await?;
    }
    Ok(())
}
