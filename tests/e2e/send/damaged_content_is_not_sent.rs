//! A disk or a program has damaged a job's content. The job is quarantined and not sent. If the
//! damaged body is stored outside the job, the job waits.

use anyhow::{Context as _, bail};
use api::v1::submit_request::Content;
use api::v1::{EventKind, SubmitRequest};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{Body, Class, Domain, Job, JobId, Packing, SharedBody};
use queue::{JobLease, Lane, Queue, Stage};
use tests::{Books, PATIENCE, Setup, letter};

use crate::PROGRAM;
use crate::support::broker;

/// Large enough to be compressed.
const PACKED: usize = 5 << 10;
/// Too large to be stored in a job.
const LARGE: usize = 300 << 10;

#[tokio::test]
async fn damaged_content_is_not_sent() -> anyhow::Result<()> {
    is_quarantined(letter("ann@gmail.example"), Packing::Plain).await
}

#[tokio::test]
async fn damaged_packed_content_is_not_sent() -> anyhow::Result<()> {
    is_quarantined(of_size("ann@gmail.example", PACKED), Packing::Lz4).await
}

/// Changes one byte of a message that is stored with `packing`, and expects quarantine.
async fn is_quarantined(message: SubmitRequest, packing: Packing) -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .allowing("job's checksum does not match, quarantining it");
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    api.submit(message).await?;
    let stored = spoil(cluster.nats_url()?).await?;
    assert_eq!(stored, packing);

    cluster.stack()?.start_worker("worker-1")?;
    let mut events = api.events().await?;
    let ended = loop {
        let event = tokio::time::timeout(PATIENCE, events.try_next()).await??;
        let event = event.context("the server ended the watch")?;
        if event.kind() != EventKind::Accepted {
            break event;
        }
    };
    assert_eq!(ended.kind(), EventKind::Quarantined, "{ended:?}");
    assert_eq!(ended.detail, "the stored message does not match its checksum");
    assert!(cluster.ledger()?.is_empty());
    cluster.finish().await
}

/// Another replica of a large body may be intact, so the job waits.
#[tokio::test]
async fn damaged_stored_bodies_are_not_sent() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).with_cluster_lanes().allowing("body not available, job is tried later");
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    books.accepted(api.submit(of_size("ann@gmail.example", LARGE)).await?);

    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    let bodies = queue.bodies().await?;
    let (job, lease) = take(&queue).await?;
    let Body::Shared(SharedBody { name, .. }) = &job.body else {
        bail!("the content is in the job");
    };
    let good = bodies.beginning(name).await?.context("the body is gone")?;
    let jetstream = async_nats::jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let first_part = format!("body.{name}.part.0");
    jetstream.publish(first_part.clone(), with_its_end_changed(&good)?).await?.await?;
    lease.release().await;

    cluster.stack()?.start_worker("worker-1")?;
    let said = format!("body {name} does not match its checksum");
    cluster.logged("worker-1", &said).await?;
    assert!(cluster.ledger()?.is_empty());
    jetstream.publish(first_part, good).await?.await?;
    let mut events = api.events().await?;
    books.read_until_ended(1, &mut events, PATIENCE).await?;
    assert_eq!(cluster.ledger()?.len(), 1);
    cluster.finish().await
}

fn of_size(to: &str, size: usize) -> SubmitRequest {
    let mut request = letter(to);
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.text = "Thank you for your order.\n".repeat(size / 26);
    }
    request
}

/// Pulls the only job, and stores it again with one byte changed. Returns its packing.
async fn spoil(url: &str) -> anyhow::Result<Packing> {
    let queue = Queue::connect(broker::settings(url)).await?;
    let (mut job, lease) = take(&queue).await?;
    let Body::Inline(content) = &job.body else {
        bail!("the content is not in the job");
    };
    job.body = Body::Inline(with_its_end_changed(content)?);
    let (class, domain, _) = address(&queue)?;
    let payload = api::encode_job(&job).into();
    let publisher = queue.publisher();
    // Under another id, because the stream remembers this job's.
    publisher.ready(broker::job(JobId::fresh(), class, &domain), payload).await?;
    lease.settle();
    Ok(job.packing)
}

/// Pulls the only job.
async fn take(queue: &Queue) -> anyhow::Result<(Job, JobLease)> {
    let (leases, _) = queue.job_leases();
    let (class, _, lane) = address(queue)?;
    let puller = queue.puller(lane, class, Stage::Ready, &leases);
    let Some(job) = broker::pull(&puller, 1).await?.pop() else {
        bail!("no job came");
    };
    Ok((api::decode_job(job.payload)?, job.lease))
}

/// The class, domain and lane of the job.
fn address(queue: &Queue) -> anyhow::Result<(Class, Domain, Lane)> {
    let domain = "gmail.example".parse()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    Ok((Class::Transactional, domain, lane))
}

fn with_its_end_changed(content: &[u8]) -> anyhow::Result<Bytes> {
    let mut spoilt = content.to_vec();
    // Damage a letter, because a damaged line end would be noticed anyway.
    let last = spoilt.iter_mut().rfind(|octet| octet.is_ascii_alphabetic());
    *last.context("there is no content")? ^= 1;
    Ok(Bytes::from(spoilt))
}
