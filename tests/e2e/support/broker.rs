//! Inspects and changes JetStream directly, bypassing Postrider.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context as _;
use async_nats::jetstream;
use async_nats::jetstream::consumer::{FromConsumer as _, PullConsumer, pull};
use async_nats::jetstream::stream::{Config, Info};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{ByteSize, Class, Domain, JobId, Tenant};
use queue::{
    JobRef, PromotionRequest, Pulled, Puller, Settings, SyncPolicy, WaitReason, WaitlistReader,
    Waitlists,
};

/// A stream that does not belong to Postrider.
const FOREIGN: &str = "FOREIGN";

/// Settings for direct access to the queue, for checks that the services do not expose.
pub(crate) fn settings(url: &str) -> Settings {
    Settings {
        servers: vec![url.to_owned()],
        credentials_file: None,
        monitors: vec![],
        sync: SyncPolicy::AllowLazy,
        ordered_disks: false,
        replicas: 1,
        lanes: 4,
        spread_domains: vec![],
        event_bytes: ByteSize(1 << 30),
        event_age: Duration::from_secs(3600),
        body_age: Duration::from_secs(3600),
        ack_wait: Duration::from_secs(30),
    }
}

/// A job of the first tenant.
pub(crate) fn job(id: JobId, class: Class, to: &Domain) -> JobRef<'_> {
    static ACME: LazyLock<Tenant> = LazyLock::new(|| "acme".parse().expect("a valid name"));
    JobRef { id, tenant: &ACME, class, to }
}

/// The jobs of one pull of up to this many `messages`.
pub(crate) async fn pull(puller: &Puller, messages: usize) -> anyhow::Result<Vec<Pulled>> {
    Ok(puller.pull(messages, usize::MAX).await?.try_concat().await?)
}

/// Promotes the jobs of all waitlists that are listed now, as a worker with a large window would.
pub(crate) async fn promote_all(waitlists: &mut Waitlists) -> anyhow::Result<()> {
    let demand = PromotionRequest {
        cause: WaitReason::Time,
        bytes: 100,
        max_bytes: u64::MAX,
        min_job_bytes: 1,
    };
    for mut reader in waitlists.list().await?.into_iter().map(WaitlistReader::new) {
        while !waitlists.promote(&mut reader, demand).await?.is_finished {}
    }
    Ok(())
}

/// All streams, by name.
pub(crate) async fn streams(url: &str) -> anyhow::Result<BTreeMap<String, Info>> {
    let streams = connect(url).await?.streams();
    let named = streams.map_ok(|info| (info.config.name.clone(), info));
    named.try_collect().await.context("list the streams")
}

/// The streams that hold anything, and how many messages. The suppression list is left out.
pub(crate) async fn occupied(url: &str) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut streams = streams(url).await?;
    // These have entries from the start.
    streams.retain(|name, _| !["SUPPRESSIONS", "KV_guard", "KV_leaders"].contains(&name.as_str()));
    let counts = streams.into_iter().map(|(name, info)| (name, info.state.messages));
    Ok(counts.filter(|(_, messages)| *messages > 0).collect())
}

/// How many jobs the stream `name` of ready jobs holds: some came in batches, and share a message.
pub(crate) async fn ready_jobs(url: &str, name: &str) -> anyhow::Result<u64> {
    let context = connect(url).await?;
    let mut stream = context.get_stream(name).await.context("find a stream")?;
    let state = stream.info().await?.state.clone();
    let mut jobs = 0;
    for sequence in state.first_sequence..=state.last_sequence {
        // Removed messages leave gaps in the sequence.
        let Ok(message) = stream.get_raw_message(sequence).await else {
            continue;
        };
        let batch = message.headers.get("Postrider-Batch");
        jobs += batch.map_or(Ok(1), |jobs| jobs.as_str().parse::<u64>())?;
    }
    Ok(jobs)
}

/// The subjects that have messages in the streams of deferred jobs.
pub(crate) async fn subjects(url: &str) -> anyhow::Result<Vec<String>> {
    let context = connect(url).await?;
    let mut found = Vec::new();
    for name in streams(url).await?.into_keys() {
        if !name.starts_with('D') {
            continue;
        }
        let stream = context.get_stream(&name).await.context("find a stream")?;
        let standing = stream.info_with_subjects(">").await;
        let standing: Vec<(String, usize)> = standing?.try_collect().await?;
        found.extend(standing.into_iter().map(|(subject, _)| subject));
    }
    Ok(found)
}

/// Jobs that wait in the streams whose names begin with one of `kinds` and have been handed to no worker yet.
pub(crate) async fn undelivered(url: &str, kinds: &[&str]) -> anyhow::Result<u64> {
    let context = connect(url).await?;
    let mut waiting = 0;
    for name in streams(url).await?.into_keys() {
        if kinds.iter().any(|kind| name.starts_with(kind)) {
            let consumer: PullConsumer =
                context
                    .get_consumer_from_stream("workers", &name)
                    .await
                    .with_context(|| format!("ask for the consumer of {name}"))?;
            waiting += consumer.cached_info().num_pending;
        }
    }
    Ok(waiting)
}

/// The configuration of the consumer of the lane's stream `name`.
pub(crate) async fn consumer(url: &str, name: &str) -> anyhow::Result<pull::Config> {
    let found: anyhow::Result<PullConsumer> = connect(url)
        .await?
        .get_consumer_from_stream("workers", name)
        .await
        .with_context(|| format!("ask for the consumer of {name}"));
    let config = found?.cached_info().config.clone();
    pull::Config::try_from_consumer_config(config).map_err(anyhow::Error::from_boxed)
}

/// Recreates the consumer of the lane's stream `name`.
pub(crate) async fn make_consumer_anew(url: &str, name: &str) -> anyhow::Result<()> {
    let config = consumer(url, name).await?;
    let context = connect(url).await?;
    context.delete_consumer_from_stream("workers", name).await?;
    let made = context.create_consumer_on_stream(config, name).await;
    let _: PullConsumer = made.context("make a consumer")?;
    Ok(())
}

/// Makes acknowledgements to the lane's stream `name` go unanswered. Returns the acknowledgements to all streams.
pub(crate) async fn silence(url: &str, name: &str) -> anyhow::Result<async_nats::Subscriber> {
    let context = connect(url).await?;
    // Without a subscriber, nats-server would answer "no responders".
    let listener = context.client().subscribe("$JS.ACK.>").await?;
    context.delete_consumer_from_stream("workers", name).await?;
    Ok(listener)
}

/// Deletes the stream `name`, as if its servers were gone.
pub(crate) async fn remove_stream(url: &str, name: &str) -> anyhow::Result<()> {
    let removed = connect(url).await?.delete_stream(name).await;
    removed.map(drop).with_context(|| format!("remove {name}"))
}

/// Seals the stream `name`, so that it accepts no more messages.
pub(crate) async fn seal_stream(url: &str, name: &str) -> anyhow::Result<()> {
    let jetstream = connect(url).await?;
    let mut stream = jetstream.get_stream(name).await?;
    let mut config = stream.info().await?.config.clone();
    config.sealed = true;
    let sealed = jetstream.update_stream(config).await;
    sealed.map(drop).with_context(|| format!("seal {name}"))
}

/// Makes the stream `name` refuse messages of more than `bytes`. -1 is no limit.
pub(crate) async fn limit_messages(url: &str, name: &str, bytes: i32) -> anyhow::Result<()> {
    let jetstream = connect(url).await?;
    let config = jetstream.get_stream(name).await?.cached_info().config.clone();
    let limited = jetstream.update_stream(Config { max_message_size: bytes, ..config }).await;
    limited.map(drop).with_context(|| format!("limit {name}"))
}

/// Purges the stream `name`, as if its messages had expired.
pub(crate) async fn empty_stream(url: &str, name: &str) -> anyhow::Result<()> {
    let stream = connect(url).await?.get_stream(name).await?;
    let purged = stream.purge().await;
    purged.map(drop).with_context(|| format!("empty {name}"))
}

/// Puts `count` heartbeats of another worker into the bucket, so that its revisions grow.
pub(crate) async fn put_heartbeats(url: &str, count: usize) -> anyhow::Result<()> {
    let heartbeats = connect(url).await?.get_key_value("workers").await?;
    for _ in 0..count {
        heartbeats.put("other", Bytes::new()).await?;
    }
    Ok(())
}

async fn connect(url: &str) -> anyhow::Result<jetstream::Context> {
    let client = async_nats::connect(url).await.context("connect to NATS")?;
    Ok(jetstream::new(client))
}

/// Messages in the streams whose names begin with one of `kinds`.
pub(crate) async fn messages(url: &str, kinds: &[&str]) -> anyhow::Result<u64> {
    let streams = streams(url).await?.into_iter();
    let those = streams.filter(|(name, _)| kinds.iter().any(|kind| name.starts_with(kind)));
    Ok(those.map(|(_, info)| info.state.messages).sum())
}

/// How many jobs the nats-server has not delivered yet, or has delivered without an
/// acknowledgement.
pub(crate) async fn unsettled(url: &str) -> anyhow::Result<u64> {
    let jetstream = connect(url).await?;
    let mut unsettled = 0;
    for name in occupied(url).await?.into_keys() {
        let stream = jetstream.get_stream(name).await?;
        if let Ok(workers) = stream.consumer_info("workers").await {
            unsettled += workers.num_pending + workers.num_ack_pending as u64;
        }
    }
    Ok(unsettled)
}

/// Fills the nats-server with foreign data, as another user of the server might.
pub(crate) async fn fill(url: &str) -> anyhow::Result<()> {
    let jetstream = connect(url).await?;
    let config = Config {
        name: FOREIGN.to_owned(),
        subjects: vec!["foreign".to_owned()],
        ..Config::default()
    };
    let made = jetstream.get_or_create_stream(config).await;
    made.context("make a stream of somebody else")?;
    for size in [512 << 10, 64 << 10, 4 << 10, 100] {
        let payload = Bytes::from(vec![0; size]);
        while publish(&jetstream, payload.clone()).await.is_ok() {}
    }
    Ok(())
}

/// Purges the first `messages` of the foreign data.
pub(crate) async fn make_room(url: &str, messages: u64) -> anyhow::Result<()> {
    let stream = connect(url).await?.get_stream(FOREIGN).await?;
    stream.purge().sequence(messages + 1).await?;
    Ok(())
}

async fn publish(jetstream: &jetstream::Context, payload: Bytes) -> anyhow::Result<()> {
    let stored = jetstream.publish("foreign", payload).await?;
    stored.await?;
    Ok(())
}
