//! A reader of events keeps reading: on a busy machine, and after it has lost its consumer (ADR 88).

use std::time::Duration;

use anyhow::Context as _;
use async_nats::jetstream;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use queue::{EventReader, Queue, QueueError, RecordedBatch, Since};
use tests::{Cluster, Setup, eventually};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use crate::PROGRAM;
use crate::support::broker;

const BATCHES: u8 = 250;
const READERS: usize = 8;
const ROUNDS: usize = 40;
const BUSY_TASKS: usize = 4;
/// The time limit for one batch. A stall of the client library's reader takes 35 seconds.
const TIME_LIMIT: Duration = Duration::from_secs(25);
const BEGINNING: Since = Since::Time(Timestamp::UNIX_EPOCH);

/// With more threads than cores, the system interrupts them at any point.
#[tokio::test(flavor = "multi_thread", worker_threads = 16)]
async fn busy_readers_do_not_stall() -> anyhow::Result<()> {
    let (cluster, _, reader) = with_batches().await?;
    let mut load = JoinSet::new();
    let mut readers = JoinSet::new();
    for _ in 0..BUSY_TASKS {
        load.spawn(stream::repeat(()).for_each(|()| yield_now()));
    }
    for reader in vec![reader; READERS] {
        readers.spawn(async move {
            for _ in 0..ROUNDS {
                expect(&mut reader.tail(BEGINNING).await?.boxed(), 0..BATCHES).await?;
            }
            anyhow::Ok(())
        });
    }
    readers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    drop(load);
    cluster.finish().await
}

/// nats-server removes the consumer of a reader that pauses for 30 seconds.
#[tokio::test]
async fn a_reader_outlives_its_consumer() -> anyhow::Result<()> {
    let (cluster, jetstream, reader) = with_batches().await?;
    let mut batches = reader.tail(BEGINNING).await?.boxed();
    expect(&mut batches, 0..BATCHES / 2).await?;
    let events = jetstream.get_stream("EVENTS").await?;
    let mut consumers: Vec<_> = events.consumers().try_collect().await?;
    consumers.retain(|consumer| consumer.config.durable_name.is_none());
    assert!(!consumers.is_empty());
    for consumer in consumers {
        events.delete_consumer(&consumer.name).await?;
    }
    expect(&mut batches, BATCHES / 2..BATCHES).await?;
    cluster.finish().await
}

/// Otherwise one tenant's short watches could use up the stream's consumers, and no reader could begin.
#[tokio::test]
async fn a_reader_leaves_no_consumer() -> anyhow::Result<()> {
    let (cluster, jetstream, reader) = with_batches().await?;
    for _ in 0..ROUNDS {
        expect(&mut reader.tail(BEGINNING).await?.boxed(), 0..1).await?;
    }
    eventually("the consumers are deleted before they expire", TIME_LIMIT / 2, async || {
        let events = jetstream.get_stream("EVENTS").await?;
        Ok((events.cached_info().state.consumer_count < ROUNDS / 2).then_some(()))
    })
    .await?;
    cluster.finish().await
}

/// A cluster whose stream of events has numbered batches of one byte.
async fn with_batches() -> anyhow::Result<(Cluster, jetstream::Context, EventReader)> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .allowing("batch of events is not readable, skipping it");
    let cluster = setup.start_with(0).await?;
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    for number in 0..BATCHES {
        jetstream.publish("ev.0", vec![number].into()).await?.await?;
    }
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    Ok((cluster, jetstream, queue.event_reader()))
}

/// Asserts that the next batches have these `numbers`.
async fn expect(
    batches: &mut (impl Stream<Item = Result<RecordedBatch, QueueError>> + Unpin),
    numbers: impl Iterator<Item = u8>,
) -> anyhow::Result<()> {
    for number in numbers {
        let next = timeout(TIME_LIMIT, batches.try_next()).await;
        let batch = next.with_context(|| format!("stalled before batch {number}"))??;
        assert_eq!(batch.context("the stream ended")?.payload, vec![number]);
    }
    Ok(())
}
