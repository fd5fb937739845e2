//! Jobs that arrive together share one NATS message (ADR 18). Each is still sent and settled
//! separately.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use api::v1::submit_result::Outcome;
use api::v1::{SubmitBatchRequest, SubmitRequest};
use bytes::Bytes;
use futures_util::future::try_join_all;
use model::{Class, JobId};
use queue::{Pulled, Puller, Queue, Settings, Stage};
use tests::{Books, Cluster, PATIENCE, Setup, eventually, flush_all, letter, limited, provider};

use crate::PROGRAM;
use crate::support::broker;
use crate::support::drained::{drained, jobs};

const MESSAGES: usize = 200;
/// The rate of a slow provider, per second. Sending everything takes more than three renewals of
/// the completion records.
const RATE: u32 = 5;
/// Longer than a worker takes to renew the completion records of what it cannot settle.
const RENEWAL: Duration = Duration::from_secs(10);
/// The time after which the queue redelivers an unrenewed job.
const ACK_WAIT: Duration = Duration::from_secs(3);

#[tokio::test]
async fn concurrent_jobs_are_batched_and_sent_once() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let letters = (0..MESSAGES).map(|number| letter(&format!("customer{number}@gmail.example")));
    let mut books = submit(&cluster, letters).await?;
    let url = cluster.nats_url()?.to_owned();
    let messages = broker::messages(&url, &["T-"]).await? as usize;
    println!("{MESSAGES} jobs are {messages} messages");
    assert!(messages < MESSAGES / 4, "{messages}");
    assert_eq!(jobs(&url).await?.values().sum::<u64>() as usize, MESSAGES);

    cluster.stack()?.start_worker("worker-1")?;
    let mut events = cluster.api(0)?.events().await?;
    books.read_until_ended(MESSAGES, &mut events, PATIENCE).await?;
    drained(&url).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(reconciled.duplicates.len(), 0);
    cluster.finish().await
}

/// Unsent jobs keep a batch in the queue whose other jobs were sent long ago. Then Redis is wiped,
/// and the worker dies.
#[tokio::test]
async fn jobs_of_a_kept_message_are_sent_once() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.lanes = 1;
        config.nats.ack_wait = format!("{}s", ACK_WAIT.as_secs());
        config.delivery.limits.connections = 1;
        config.delivery.providers = vec![limited("gmail", RATE)];
        config.mailsim.providers = vec![provider("gmail")];
    });
    let mut cluster = setup.start_with(0).await?;
    let letters = (0..MESSAGES).map(|number| letter(&format!("customer{number}@gmail.example")));
    let mut books = submit(&cluster, letters).await?;
    let mut events = cluster.api(0)?.events().await?;
    cluster.stack()?.start_worker("worker-1")?;
    books.read_until_ended(MESSAGES / 4, &mut events, PATIENCE).await?;

    flush_all(&cluster.stack()?.redis().url).await?;
    tokio::time::sleep(RENEWAL).await;
    assert!(cluster.ledger()?.len() < MESSAGES, "nothing is left to keep others");
    cluster.kill("worker-1").await?;
    cluster.stack()?.start_worker("worker-2")?;
    books.read_until_ended(MESSAGES, &mut events, PATIENCE).await?;
    drained(cluster.nats_url()?).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    // The one that was being sent when its worker died.
    assert!(reconciled.duplicates.len() <= 1, "{:#?}", reconciled.duplicates);
    cluster.finish().await
}

/// A worker settles one job of a batch and dies. The whole batch is redelivered.
#[tokio::test]
async fn a_batch_is_kept_until_its_last_job_is_settled() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let puller = before_a_batch(cluster.nats_url()?).await?;

    let [first, _] = batch(&puller).await?;
    first.lease.settle_now().await;
    for job in batch(&puller).await? {
        job.lease.settle_now().await;
    }
    drained(cluster.nats_url()?).await?;
    cluster.finish().await
}

/// A worker releases one job of a batch and dies. The next worker does the same.
#[tokio::test]
async fn a_job_released_twice_is_stored_twice() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let puller = before_a_batch(cluster.nats_url()?).await?;

    for _ in 0..2 {
        let [first, _] = batch(&puller).await?;
        let payload = first.payload.clone();
        first.lease.release().await;
        assert_eq!(settle_one(&puller).await?, payload);
    }
    cluster.finish().await
}

/// Returns a puller whose next message is a batch of two jobs. Its job leases last `ACK_WAIT`.
async fn before_a_batch(url: &str) -> anyhow::Result<Puller> {
    let queue = Queue::connect(Settings { ack_wait: ACK_WAIT, ..broker::settings(url) }).await?;
    let class = Class::Transactional;
    let domain = "gmail.example".parse()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let publisher = queue.publisher();
    let stored = ["by itself", "with another", "the other"].map(|payload| {
        let job = JobId::fresh();
        let payload = Bytes::from_static(payload.as_bytes());
        publisher.ready(broker::job(job, class, &domain), payload)
    });
    try_join_all(stored).await?;
    let (leases, _) = queue.job_leases();
    let puller = queue.puller(lane, class, Stage::Ready, &leases);
    assert_eq!(settle_one(&puller).await?, "by itself");
    Ok(puller)
}

/// Settles the next job, which is to come alone.
async fn settle_one(puller: &Puller) -> anyhow::Result<Bytes> {
    let Ok([job]) = <[Pulled; 1]>::try_from(next(puller).await?) else {
        bail!("no job came by itself");
    };
    let payload = job.payload.clone();
    job.lease.settle_now().await;
    Ok(payload)
}

async fn batch(puller: &Puller) -> anyhow::Result<[Pulled; 2]> {
    let jobs = next(puller).await?;
    let count = jobs.len();
    jobs.try_into().map_err(|_| anyhow!("a batch of {count} jobs"))
}

async fn next(puller: &Puller) -> anyhow::Result<Vec<Pulled>> {
    eventually("something comes", PATIENCE, async || {
        Ok(Some(broker::pull(puller, 1).await?).filter(|jobs| !jobs.is_empty()))
    })
    .await
}

/// Submits them in one call, without idempotency keys.
async fn submit(
    cluster: &Cluster,
    letters: impl Iterator<Item = SubmitRequest>,
) -> anyhow::Result<Books> {
    let request = SubmitBatchRequest { messages: letters.collect() };
    let answered = cluster.api(0)?.submission().submit_batch(request).await;
    let mut books = Books::default();
    for result in answered.context("submit a batch")?.into_inner().results {
        match result.outcome {
            Some(Outcome::Accepted(accepted)) => books.accepted(accepted),
            other => bail!("not accepted: {other:?}"),
        }
    }
    Ok(books)
}
