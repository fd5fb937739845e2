//! An expired job lease stays invalid, even if the job is pulled again (ADR 10). Otherwise the
//! fence would allow a second attempt to send the same job.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{Class, Domain, JobId};
use queue::{PulledMessage, Puller, Queue, Settings, Stage};
use tests::Setup;

use super::PROGRAM;
use super::broker;

const ACK_WAIT: Duration = Duration::from_secs(3);

#[tokio::test]
async fn an_expired_job_lease_stays_invalid() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .configured(|config| config.nats.ack_wait = format!("{}s", ACK_WAIT.as_secs()));
    let cluster = setup.start_with(0).await?;
    let queue = Queue::connect(Settings {
        ack_wait: ACK_WAIT,
        ..broker::settings(cluster.nats_url()?)
    })
    .await?;
    let (class, domain) = (Class::Bulk, "gmail.example".parse::<Domain>()?);
    let lane = queue.lanes().lane(&domain, JobId::fresh()).clone();
    let payload = Bytes::from_static(b"a job");
    let publisher = queue.publisher();
    publisher
        .ready(&lane, class, &domain, JobId::fresh(), payload)
        .await?;

    // Nobody beats for it, as in a process that stood still.
    let (leases, _) = queue.job_leases();
    let puller = queue.puller(&lane, class, Stage::Ready, &leases);
    let lost = pull(&puller).await?;
    assert!(lost.is_valid());
    tokio::time::sleep(ACK_WAIT).await;
    let second = pull(&puller).await?;
    assert!(second.is_valid() && !lost.is_valid());
    second.release().await;
    let third = pull(&puller).await?;
    assert!(third.is_valid() && !lost.is_valid());
    drop(lost);
    assert!(
        third.is_valid(),
        "dropping an expired lease ended a valid one"
    );
    third.settle();
    cluster.finish().await
}

/// The lease of the one job there is.
async fn pull(puller: &Puller) -> anyhow::Result<queue::JobLease> {
    let messages: Vec<PulledMessage> = puller.pull(1, usize::MAX).await?.try_collect().await?;
    match messages.into_iter().next().context("no job came")? {
        PulledMessage::Job(job) => Ok(job.lease),
        PulledMessage::ReadyBatch(_) | PulledMessage::ScheduledBatch(_) => bail!("several came"),
    }
}
