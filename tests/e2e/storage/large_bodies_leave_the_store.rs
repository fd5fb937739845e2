//! A large body stays in the store while a job needs it, and no longer. One tenant's large bodies
//! cannot fill the store.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{EventKind, SubmitRequest};
use async_nats::jetstream;
use jiff::SignedDuration;
use mailsim::config::Tls;
use mailsim::ledger::{Entry, Outcome};
use model::{ByteSize, Class, Clock as _, Domain, JobId, MessageId, SystemClock};
use queue::{LargeBody, Queue, Settings};
use tests::{Books, Cluster, PATIENCE, Setup, eventually, flush_all, odd_provider, raw, sized};
use tokio::time::Instant;
use tonic::Code;

use crate::PROGRAM;
use crate::submit::a_large_message_arrives_intact::{message_of, sha256};
use crate::support::broker;
use crate::support::drained::drained;

const MIB: usize = 1 << 20;
/// Just too large to be stored in a job.
const LARGE: usize = 300 << 10;
const SMALL_STORE: u64 = 16 << 20;
/// How soon after its last job a body must be gone.
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const SHARE_IS_FULL: &str = "tenant's share of the storage is full, refusing its large message";

#[tokio::test]
async fn more_mail_than_the_store_holds_passes_through() -> anyhow::Result<()> {
    let (count, size, store) = sized((14, MIB * 5 / 4, SMALL_STORE), (200, 5 * MIB, 600_000_000));
    let cluster = setup(store).allowing(SHARE_IS_FULL).start_with(1).await?;
    let (api, content) = (cluster.api(0)?, message_of(size));
    let mut ticks = tokio::time::interval(Duration::from_millis(sized(1, 1000)));
    for number in 0..count {
        ticks.tick().await;
        let request = raw(&format!("reader{number}@gmail.example"), content.clone());
        eventually("the mail is accepted", PATIENCE, async || {
            match api.submit(request.clone()).await {
                // Only the small test submits faster than mail is delivered.
                Err(full) if full.code() == Code::ResourceExhausted && sized(true, false) => {
                    Ok(None)
                }
                answer => Ok(Some(answer?)),
            }
        })
        .await?;
    }
    let mut events = api.events().await?;
    Books::default().read_until_ended(count, &mut events, PATIENCE).await?;
    assert_eq!(arrived(&cluster)?, vec![sha256(&content); count]);
    store_is_empty(&cluster).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_deferred_recipient_gets_the_body_after_a_restart() -> anyhow::Result<()> {
    let setup = setup(SMALL_STORE).configured(|config| {
        config.delivery.retry_delays = vec!["1h".into()];
        let busy = odd_provider("busy", Tls::Off, "rcpt first 1: say 451 4.3.0 later");
        config.mailsim.providers.push(busy);
    });
    let mut cluster = setup.start_with(1).await?;
    let (api, content) = (cluster.api(0)?, message_of(LARGE));
    let request = SubmitRequest {
        recipients: vec!["ann@gmail.example".into(), "bob@busy.example".into()],
        ..raw("", content.clone())
    };
    let sent = api.submit(request).await?;
    api.has_event(&sent.message_id, EventKind::Delivered).await?;
    api.has_event(&sent.message_id, EventKind::Deferred).await?;
    cluster.take("ingest")?.stop(PATIENCE).await?;
    stop_worker_and_wipe_redis(&mut cluster, "worker-1").await?;
    cluster.stack()?.nats_mut()[0].kill_and_restart().await?;

    let queue = connect(&cluster).await?;
    assert_eq!(sweep(&queue).await?, 0);
    let (publisher, class) = (queue.publisher(), Class::Transactional);
    let to: Domain = "busy.example".parse()?;
    let job: JobId = sent.recipients[1].job_id.parse()?;
    let schedule = publisher.pending_schedule(class, &to, job).await?;
    let duplicate = schedule.context("the job is not scheduled")?.payload;
    let now = SystemClock.now();
    publisher.hasten(class, &to, job, now, Instant::now()).await?;
    cluster.stack()?.start_worker("worker-2")?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(arrived(&cluster)?, vec![sha256(&content); 2]);
    store_is_empty(&cluster).await?;

    // A duplicate finds neither the body nor a completion record in Redis.
    stop_worker_and_wipe_redis(&mut cluster, "worker-2").await?;
    let lane = queue.lanes().lane(&to, job);
    publisher.ready(lane, class, &to, JobId::fresh(), duplicate).await?;
    cluster.stack()?.start_worker("worker-3")?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(arrived(&cluster)?.len(), 2);
    cluster.finish().await
}

#[tokio::test]
async fn a_tenant_cannot_fill_the_store() -> anyhow::Result<()> {
    let setup = setup(SMALL_STORE).tenant("rival").allowing(SHARE_IS_FULL);
    let cluster = setup.start_with(1).await?;
    let (api, content) = (cluster.api(0)?, message_of(MIB));
    let scheduled = SubmitRequest {
        send_at: Some(api::timestamp_to_wire(SystemClock.now() + HOUR)),
        ..raw("ann@gmail.example", content.clone())
    };
    // A quarter of the store holds three of them, because each has a little more than 1 MiB.
    let calls = (0..8).map(|_| api.submit(scheduled.clone()));
    let answers = futures_util::future::join_all(calls).await;
    let (accepted, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    assert_eq!(accepted.len(), 3, "{refused:?}");
    for status in refused.into_iter().filter_map(Result::err) {
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(status.message().contains("storage (4MiB)"), "{status}");
    }

    let rival = cluster.api(1)?;
    let bounces = rival.submit(raw("bounce@gmail.example", content)).await?;
    rival.has_event(&bounces.message_id, EventKind::Bounced).await?;
    for answer in accepted {
        api.cancel_new(&answer?.message_id).await?;
    }
    store_is_empty(&cluster).await?;
    eventually("the tenant has room again", PATIENCE, async || {
        Ok(api.submit(scheduled.clone()).await.ok())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn bodies_without_jobs_are_removed() -> anyhow::Result<()> {
    let setup = setup(SMALL_STORE).allowing("message not accepted");
    let mut cluster = setup.start_with(0).await?;
    let (api, content) = (cluster.api(0)?, message_of(LARGE));
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);

    // A call fails after its body is stored.
    for (name, mut stream) in broker::streams(cluster.nats_url()?).await? {
        if name.starts_with("B-") {
            stream.config.max_bytes = 1;
            jetstream.update_stream(stream.config).await?;
        }
    }
    let request = raw("ann@gmail.example", content.clone());
    let refused =
        api.submit(SubmitRequest { class: api::v1::Class::Bulk.into(), ..request.clone() });
    assert_eq!(refused.await.unwrap_err().code(), Code::ResourceExhausted);
    store_is_empty(&cluster).await?;

    // One body has a ready job. A crash has left another.
    api.submit(request).await?;
    let (queue, tenant) = (connect(&cluster).await?, "acme".parse::<model::Tenant>()?);
    let crashed = LargeBody::new(tenant, MessageId::fresh(), 1, SystemClock.now());
    let blobs = queue.blobs().await?;
    blobs.large().put(&crashed, &"x".into()).await?;
    let before = SystemClock.now() - HOUR;
    let removed = blobs.large().sweep(before, |_| None).await?;
    assert_eq!(removed, 0, "their calls may be in progress");
    let unreadable = blobs.large().sweep(before + 2 * HOUR, |_| None).await;
    assert!(unreadable.is_err(), "an unreadable job may need any body");
    assert_eq!(sweep(&queue).await?, 1);

    cluster.stack()?.start_worker("worker-1")?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(arrived(&cluster)?, [sha256(&content)]);
    store_is_empty(&cluster).await?;
    cluster.finish().await
}

/// A cluster with one lane, whose nats-server stores at most `bytes`.
fn setup(bytes: u64) -> Setup {
    let setup = Setup::new(PROGRAM).storing_at_most(ByteSize(bytes));
    setup.configured(|config| {
        config.nats.lanes = 1;
        config.nats.ready_bytes = "4MiB".into();
        config.nats.event_bytes = "2MiB".into();
    })
}

async fn connect(cluster: &Cluster) -> anyhow::Result<Queue> {
    let settings = Settings { hashed_lanes: 1, ..broker::settings(cluster.nats_url()?) };
    Ok(Queue::connect(settings).await?)
}

/// Sweeps as if all bodies were old, and returns the number of removed ones.
async fn sweep(queue: &Queue) -> anyhow::Result<usize> {
    let (blobs, before) = (queue.blobs().await?, SystemClock.now() + HOUR);
    let sweep = blobs.large().sweep(before, |job| api::decode_job(job).ok());
    Ok(sweep.await?)
}

async fn stop_worker_and_wipe_redis(cluster: &mut Cluster, worker: &str) -> anyhow::Result<()> {
    cluster.take(worker)?.stop(PATIENCE).await?;
    flush_all(&cluster.stack()?.redis().url).await
}

/// The SHA-256 of each message that a receiver has accepted.
fn arrived(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let is_accepted = |entry: &Entry| entry.outcome == Outcome::Accepted;
    let accepted = cluster.ledger()?.into_iter().filter(is_accepted);
    Ok(accepted.filter_map(|entry| entry.sha256).collect())
}

async fn store_is_empty(cluster: &Cluster) -> anyhow::Result<()> {
    eventually("all large bodies are removed", MINUTE, async || {
        let left = broker::messages(cluster.nats_url()?, &["OBJ_bodies"]).await?;
        Ok((left == 0).then_some(()))
    })
    .await
}
