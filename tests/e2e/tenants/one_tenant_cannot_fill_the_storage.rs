//! A tenant without quotas queues mail until it is refused. The storage then still has room for the other tenants.

use model::ByteSize;
use tests::{Cluster, PATIENCE, Setup, bulk, eventually, letter, letter_of};

use crate::PROGRAM;
use crate::support::broker;

const STORE: u64 = 16 << 20;
/// Each job carries a body of this size.
const LETTER: usize = 100 << 10;

#[tokio::test]
async fn one_tenant_cannot_fill_the_storage() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .tenant("other")
        .storing_at_most(ByteSize(STORE))
        .allowing("tenant is over its share of the storage, rejecting its mail")
        .configured(|config| config.nats.event_bytes = "2MiB".into());
    let cluster = setup.start_with(0).await?;
    let greedy = cluster.api(0)?;
    let other = cluster.api(1)?;
    let large = || letter_of(LETTER, "ann@gmail.example");

    // A count takes some seconds, in which so small a storage could be filled.
    while usage(&cluster).await? < 0.6 && greedy.submit(large()).await.is_ok() {}
    let refused = eventually("the tenant is refused", PATIENCE, async || {
        Ok(greedy.submit(letter("ann@gmail.example")).await.err())
    })
    .await?;
    assert!(refused.message().contains("your share of the storage"), "{refused:?}");
    let used = usage(&cluster).await?;
    assert!((0.5..0.75).contains(&used), "refused at {used} of the storage");
    other.submit(bulk("bob@gmail.example")).await?;
    other.submit(large()).await?;
    cluster.finish().await
}

/// The share of the storage that all streams take.
async fn usage(cluster: &Cluster) -> anyhow::Result<f64> {
    let streams = broker::streams(cluster.nats_url()?).await?;
    let stored: u64 = streams.values().map(|info| info.state.bytes).sum();
    Ok(stored as f64 / STORE as f64)
}
