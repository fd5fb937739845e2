//! A process that stops releases the events that it has received and not read. The next reader gets
//! them at once, without waiting for a timeout.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::future;
use queue::{EventReader, EventRecorder, Queue};
use tests::Setup;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::PROGRAM;
use crate::support::broker;

const BATCHES: u8 = 8;
/// So large that no more than two are read together.
const BYTES: usize = 256 << 10;
/// The time limit for released events. Others are redelivered after 30 seconds.
const TIME_LIMIT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn unread_events_are_released_at_shutdown() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .allowing("batch of events is not readable, skipping it");
    let cluster = setup.start_with(0).await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    let (recorder, recording) = queue.event_recorder(<[Vec<u8>]>::concat);
    let (recorded, ()) = future::join(record(recorder), recording).await;
    recorded?;

    let reader = queue.event_reader();
    let second = Duration::from_secs(1);
    // The reader has received all batches before it has applied the first.
    let mut read = read_until(&reader, sleep(second), 2 * second).await?;
    assert!(!read.is_empty() && read.len() < usize::from(BATCHES));
    read.extend(read_until(&reader, sleep(TIME_LIMIT), Duration::ZERO).await?);
    read.sort_unstable();
    assert_eq!(read, Vec::from_iter(0..BATCHES));
    cluster.finish().await
}

/// Numbered batches of one event each.
async fn record(recorder: EventRecorder) -> anyhow::Result<()> {
    for number in 0..BATCHES {
        let recorded = recorder.record(vec![number; BYTES]).await?;
        recorded.await.context("wait for the queue")?;
    }
    Ok(())
}

/// The numbers of the batches read until `stop`, with a delay for applying them.
async fn read_until(
    reader: &EventReader,
    stop: impl Future<Output = ()> + Send,
    applying: Duration,
) -> anyhow::Result<Vec<u8>> {
    let (read, mut numbers) = mpsc::unbounded_channel();
    let apply = |batches: Vec<Bytes>| {
        for batch in batches {
            let _ = read.send(batch[0]);
        }
        async move {
            sleep(applying).await;
            true
        }
    };
    reader.project("test", stop, apply).await?;
    drop(read);
    let mut all = Vec::new();
    numbers.recv_many(&mut all, usize::from(BATCHES)).await;
    Ok(all)
}
