//! Gauges show how full Redis and the streams are, and how far each reader of events lags. A reader that loses events
//! says so.

use anyhow::Context as _;
use async_nats::jetstream::{self, consumer::pull};
use futures_util::StreamExt as _;
use model::{Clock as _, SystemClock, Timestamp};
use queue::{Queue, Since};
use tests::{Cluster, PATIENCE, Setup, eventually, letter, limit_memory};

use crate::PROGRAM;
use crate::support::broker;

const LOSING: &str =
    "reader is too far behind, and loses events; check that it runs, or raise nats.event_bytes";
const REDIS_LIMIT: u64 = 64 << 20;
const STALLED: &str = r#"reader="stalled""#;

#[tokio::test]
async fn nothing_fills_up_unseen() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().allowing(LOSING).removing_events();
    let mut cluster = setup.start_with(0).await?;
    limit_memory(&cluster.stack()?.redis().url, REDIS_LIMIT).await?;
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let events = jetstream.get_stream("EVENTS").await?;
    let stalled = pull::Config { durable_name: Some("stalled".into()), ..pull::Config::default() };
    events.create_consumer(stalled).await?;
    cluster.api(0)?.submit(letter("ann@gmail.example")).await?;

    gauge(&cluster, "events_reader_lag_seconds", STALLED, |lag| lag > 0.0).await?;
    gauge(&cluster, "events_reader_lag_seconds", "timelines", |lag| lag == 0.0).await?;
    gauge(&cluster, "events_reader_losing", STALLED, |losing| losing == 0.0).await?;
    let streams = broker::streams(cluster.nats_url()?).await?;
    let (name, lane) = streams
        .iter()
        .find(|(name, info)| name.starts_with("T-") && info.state.bytes > 0)
        .context("no job")?;
    let bytes = lane.state.bytes as f64;
    gauge(&cluster, "stream_size_bytes", &format!("\"{name}\""), |size| size == bytes).await?;
    let events_state = &broker::streams(cluster.nats_url()?).await?["EVENTS"];
    let least = events_state.state.bytes as f64 / events_state.config.max_bytes as f64;
    let is_share = |share: f64| least > 0.0 && (least..least * 10.0).contains(&share);
    gauge(&cluster, "stream_usage_ratio", "\"EVENTS\"", is_share).await?;
    // An empty Redis takes about a megabyte.
    let is_redis = |bytes: f64| (500e3..4e6).contains(&bytes);
    gauge(&cluster, "redis_memory_bytes", "", is_redis).await?;
    gauge(&cluster, "redis_usage_ratio", "", |share| is_redis(share * REDIS_LIMIT as f64)).await?;
    let end: Timestamp = "4096-01-01T00:00:00Z".parse()?;
    let left = end.duration_since(SystemClock.now()).as_secs_f64();
    let is_certificate = |seconds: f64| (seconds - left).abs() < PATIENCE.as_secs_f64();
    gauge(&cluster, "ingest_certificate_validity_seconds", "", is_certificate).await?;

    let mut only_the_last = events.cached_info().config.clone();
    only_the_last.max_messages = 1;
    jetstream.update_stream(only_the_last).await?;
    cluster.api(0)?.submit(letter("bob@gmail.example")).await?;
    gauge(&cluster, "events_reader_losing", STALLED, |losing| losing == 1.0).await?;
    cluster.logged("ingest", LOSING).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_watcher_that_falls_behind_gets_an_error() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start().await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    queue.set_up().await?;
    let mut batches = Box::pin(queue.event_reader().tail(Since::Now).await?);
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    for _ in 0..100 {
        jetstream.publish("ev.0", "".into()).await?.await?;
    }
    batches.next().await.context("no batch")??;
    jetstream.get_stream("EVENTS").await?.purge().keep(1).await?;
    let error = loop {
        match tokio::time::timeout(PATIENCE, batches.next()).await?.context("it ended")? {
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert!(format!("{error:?}").contains("removed before they were read"), "{error:?}");
    cluster.finish().await
}

/// Waits until the series of ingest's gauge `name` that has `label` is as expected.
async fn gauge(
    cluster: &Cluster,
    name: &str,
    label: &str,
    is_expected: impl Fn(f64) -> bool,
) -> anyhow::Result<f64> {
    eventually(&format!("{name} {label}"), PATIENCE, async || {
        let value = cluster.metric("ingest", &format!("postrider_{name}"), &[label]).await?;
        Ok(value.filter(|value| is_expected(*value)))
    })
    .await
}
