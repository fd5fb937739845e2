//! Without `nats.lanes`, `postrider all` creates a queue with one lane. All processes keep the lanes that a queue has.

use postrider::local::Service;
use tests::{Cluster, Setup};

use crate::PROGRAM;

#[tokio::test]
async fn a_queue_that_all_has_created_keeps_one_lane() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start().await?;
    assert_eq!(lanes_of(&mut cluster, "all").await?, "h0");
    assert_eq!(lanes_of(&mut cluster, "delivery").await?, "h0");
    cluster.finish().await
}

#[tokio::test]
async fn all_keeps_the_four_lanes_of_an_existing_queue() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start().await?;
    assert_eq!(lanes_of(&mut cluster, "delivery").await?, "h0 h1 h2 h3");
    assert_eq!(lanes_of(&mut cluster, "all").await?, "h0 h1 h2 h3");
    cluster.finish().await
}

/// Runs `verb` until it reads lanes, and returns these.
async fn lanes_of(cluster: &mut Cluster, verb: &str) -> anyhow::Result<String> {
    cluster.start_service(&Service::new(verb, verb))?;
    cluster.logged(verb, "lanes assigned to this worker").await?;
    let mut lanes = cluster.leased(verb)?;
    cluster.take(verb)?.stop(tests::PATIENCE).await?;
    lanes.sort();
    Ok(lanes.join(" "))
}
