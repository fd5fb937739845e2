//! A shared body stays in the store while a job needs it, and no longer. One tenant's bodies
//! cannot fill the store.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{EventKind, SubmitRequest};
use async_nats::jetstream;
use futures_util::StreamExt as _;
use jiff::SignedDuration;
use mailsim::config::Tls;
use mailsim::ledger::{Entry, Outcome};
use model::{ByteSize, Class, Clock as _, Domain, JobId, SystemClock};
use queue::{Queue, Settings};
use tests::{Books, Cluster, PATIENCE, Setup, eventually, flush_all, odd_provider, raw, sized};
use tokio::time::Instant;
use tonic::Code;

use crate::PROGRAM;
use crate::submit::a_large_message_arrives_intact::{message_of, sha256};
use crate::support::broker;
use crate::support::drained::drained;

const MIB: usize = 1 << 20;
/// The copies for this many recipients are too large for their jobs.
const NEWSLETTER: usize = 30 << 10;
const READERS: usize = 20;
const SMALL_STORE: u64 = 16 << 20;
/// How soon after its last job a body must be gone.
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const SHARE_IS_FULL: &str = "tenant's share of the storage is full, refusing its message";

#[tokio::test]
async fn more_mail_than_the_store_holds_passes_through() -> anyhow::Result<()> {
    let (count, size, store) = sized((14, MIB * 5 / 4, SMALL_STORE), (200, 5 * MIB, 600_000_000));
    let cluster = setup(store).allowing(SHARE_IS_FULL).start_with(1).await?;
    let api = cluster.api(0)?;
    let content = message_of(size);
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
    let api = cluster.api(0)?;
    let content = message_of(NEWSLETTER);
    let readers = (1..READERS).map(|number| format!("reader{number}@gmail.example"));
    let request = SubmitRequest {
        recipients: ["bob@busy.example".to_owned()].into_iter().chain(readers).collect(),
        ..raw("", content.clone())
    };
    let sent = api.submit(request).await?;
    Books::default().read_until_ended(READERS - 1, &mut api.events().await?, PATIENCE).await?;
    api.has_event(&sent.message_id, EventKind::Deferred).await?;
    cluster.take("ingest")?.stop(PATIENCE).await?;
    stop_worker_and_wipe_redis(&mut cluster, "worker-1").await?;
    cluster.stack()?.nats_mut()[0].kill_and_restart().await?;

    let queue = connect(&cluster).await?;
    queue.bodies().await?.remove_expired(SystemClock.now()).await?;
    assert_eq!(parts(&cluster).await?, 1);
    let publisher = queue.publisher();
    let class = Class::Transactional;
    let to: Domain = "busy.example".parse()?;
    let job: JobId = sent.recipients[0].job_id.parse()?;
    let schedule = publisher.find_waiting(broker::job(job, class, &to)).await?;
    let duplicate = schedule.context("the job is not scheduled")?.payload;
    assert!(duplicate.len() < 1024, "the job has {} bytes", duplicate.len());
    publisher.wake(broker::job(job, class, &to), Instant::now()).await?;
    cluster.stack()?.start_worker("worker-2")?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(arrived(&cluster)?, vec![sha256(&content); READERS]);
    store_is_empty(&cluster).await?;

    // A duplicate finds neither the body nor a completion record in Redis.
    stop_worker_and_wipe_redis(&mut cluster, "worker-2").await?;
    publisher.ready(broker::job(JobId::fresh(), class, &to), duplicate).await?;
    cluster.stack()?.start_worker("worker-3")?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(arrived(&cluster)?.len(), READERS);
    cluster.finish().await
}

#[tokio::test]
async fn a_tenant_cannot_fill_the_store() -> anyhow::Result<()> {
    let setup = setup(SMALL_STORE).tenant("rival").allowing(SHARE_IS_FULL);
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let content = message_of(MIB);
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
async fn a_body_without_jobs_leaves_after_its_expiry() -> anyhow::Result<()> {
    let cluster = setup(SMALL_STORE).start_with(0).await?;
    let bodies = connect(&cluster).await?.bodies().await?;
    let tenant = "acme".parse()?;
    let expires_at = "2100-01-01T23:30:00Z".parse()?;
    let name = bodies.put(&tenant, expires_at, &"left by a crash".into()).await?;
    for (hours, is_kept) in [(-24, true), (0, true), (1, true), (2, false)] {
        bodies.remove_expired(expires_at + HOUR * hours).await?;
        assert_eq!(bodies.get(&name).await?.is_some(), is_kept, "after {hours} hours");
    }
    cluster.finish().await
}

/// A cluster with one lane, whose nats-server stores at most `bytes`.
fn setup(bytes: u64) -> Setup {
    let setup = Setup::new(PROGRAM).storing_at_most(ByteSize(bytes));
    setup.configured(|config| {
        config.nats.lanes = 1;
        config.nats.event_bytes = "2MiB".into();
    })
}

async fn connect(cluster: &Cluster) -> anyhow::Result<Queue> {
    let settings = Settings { lanes: 1, ..broker::settings(cluster.nats_url()?) };
    Ok(Queue::connect(settings).await?)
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

/// The number of stored parts of bodies.
async fn parts(cluster: &Cluster) -> anyhow::Result<usize> {
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let stream = jetstream.get_stream("BODIES").await?;
    Ok(stream.info_with_subjects("body.*.*.*.*.part.*").await?.count().await)
}

async fn store_is_empty(cluster: &Cluster) -> anyhow::Result<()> {
    eventually("all bodies are removed", MINUTE, async || {
        Ok((parts(cluster).await? == 0).then_some(()))
    })
    .await
}
