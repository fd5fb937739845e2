//! The markers of removed records are purged, and a process that has missed one still drops its record.

use std::time::Duration;

use async_nats::jetstream;
use queue::Queue;
use runtime::{Shutdown, Tasks};
use tests::{PATIENCE, Setup};

use super::records_have_one_mechanism::{Count, records_in};
use crate::PROGRAM;
use crate::support::broker;

#[tokio::test]
async fn removed_records_leave_nothing() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().saying_anything().start().await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    queue.set_up().await?;
    let tasks = Tasks::new(Shutdown::default());
    let directory = records_in(&queue, &tasks).follow::<Count>().await;
    for key in ["removed", "back", "missed"] {
        let revision = directory.put(key, &Count(1), None).await?;
        if key != "missed" {
            directory.remove(key, revision).await?;
        }
    }
    directory.put("back", &Count(1), None).await?;
    directory.put("last", &Count(1), None).await?;

    // To this process, a purged record looks like one whose marker was purged while it was away.
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let stream = jetstream.get_stream("KV_webhooks").await?;
    stream.purge().filter("$KV.webhooks.missed").await?;
    let stored = async || anyhow::Ok(stream.get_info().await?.state.messages);
    assert_eq!((stored().await?, directory.list("").len()), (3, 3));

    let skip_to_the_next_read = async || {
        let mut changes = directory.changes();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(20 * 60)).await;
        tokio::time::resume();
        anyhow::Ok(tokio::time::timeout(PATIENCE, changes.changed()).await??)
    };
    skip_to_the_next_read().await?;
    let keys = || directory.list("").into_iter().map(|(key, _)| key);
    assert!(keys().eq(["back", "last"]));
    assert_eq!(stored().await?, 3, "a new marker stays");

    // The watch may take a skip for missing heartbeats. It then starts anew, and purges only after another interval.
    for _ in 0..30 {
        if stored().await? == 3 {
            skip_to_the_next_read().await?;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
    assert_eq!(stored().await?, 2, "the marker is purged");
    assert!(keys().eq(["back", "last"]));
    tasks.shutdown().request();
    cluster.finish().await
}
