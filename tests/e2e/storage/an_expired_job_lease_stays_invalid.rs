//! An expired job lease stays invalid, even if the job is pulled again (ADR 10). Otherwise the
//! fence would allow a second attempt to send the same job. A fault of one stream does not
//! delay the renewals of another.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures_util::StreamExt as _;
use model::{Class, Domain, JobId};
use queue::{Puller, Queue, Settings, Stage};
use tests::{Cluster, PATIENCE, Setup};
use tokio::time::{Instant, timeout};

use crate::PROGRAM;
use crate::support::broker;

const ACK_WAIT: Duration = Duration::from_secs(3);

#[tokio::test]
async fn an_expired_job_lease_stays_invalid() -> anyhow::Result<()> {
    let (cluster, queue) = start(ACK_WAIT).await?;
    let class = Class::Bulk;
    let domain = "gmail.example".parse::<Domain>()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let payload = Bytes::from_static(b"a job");
    let publisher = queue.publisher();
    publisher.ready(broker::job(JobId::fresh(), class, &domain), payload).await?;

    // The lease is not renewed, as in a paused process.
    let (leases, _) = queue.job_leases();
    let puller = queue.puller(lane, class, Stage::Ready, &leases);
    let lost = pull(&puller).await?;
    assert!(lost.is_valid());
    tokio::time::sleep(ACK_WAIT).await;
    let second = pull(&puller).await?;
    assert!(second.is_valid() && !lost.is_valid());
    second.release().await;
    let third = pull(&puller).await?;
    assert!(third.is_valid() && !lost.is_valid());
    drop(lost);
    assert!(third.is_valid(), "dropping an expired lease ended a valid one");
    third.settle();
    cluster.finish().await
}

/// Under overload, renewals are late. The worker then waits for them, and keeps its jobs.
#[tokio::test]
async fn a_late_job_lease_is_waited_for() -> anyhow::Result<()> {
    let (cluster, queue) = start(Duration::from_secs(18)).await?;
    let class = Class::Bulk;
    let domain = "gmail.example".parse::<Domain>()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let publisher = queue.publisher();
    let payload = Bytes::from_static(b"a job");
    publisher.ready(broker::job(JobId::fresh(), class, &domain), payload).await?;

    let (leases, heartbeat) = queue.job_leases();
    let lease = pull(&queue.puller(lane, class, Stage::Ready, &leases)).await?;
    while lease.is_valid() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::select! {
        biased;
        holds = lease.holds() => assert!(holds && lease.is_valid()),
        () = heartbeat => bail!("the heartbeat ended"),
    }
    lease.settle_now().await;
    cluster.finish().await
}

/// Leases are renewed every 2 s. The client waits 5 s for the silent stream's reply.
#[tokio::test]
async fn a_silent_stream_delays_no_other_renewal() -> anyhow::Result<()> {
    let (cluster, queue) = start(Duration::from_secs(6)).await?;
    let domain = "gmail.example".parse::<Domain>()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let (leases, heartbeat) = queue.job_leases();
    let lease_in = async |class| {
        let publisher = queue.publisher();
        let payload = Bytes::from_static(b"a job");
        let stored = publisher.ready(broker::job(JobId::fresh(), class, &domain), payload);
        stored.await?;
        pull(&queue.puller(lane, class, Stage::Ready, &leases)).await
    };
    let _silent = lease_in(Class::Bulk).await?;
    let _other = lease_in(Class::Transactional).await?;
    let mut acks =
        broker::silence(cluster.nats_url()?, &lane.stream(Class::Bulk, Stage::Ready)).await?;

    let other = lane.stream(Class::Transactional, Stage::Ready);
    let renewed_in_time = async {
        let mut last: Option<Instant> = None;
        while let Some(ack) = acks.next().await {
            if ack.subject.split('.').any(|token| token == other)
                && let Some(before) = last.replace(Instant::now())
                && before.elapsed() < Duration::from_secs(3)
            {
                return Ok(());
            }
        }
        bail!("the subscription ended")
    };
    tokio::select! {
        () = heartbeat => bail!("the heartbeat ended"),
        renewed = timeout(PATIENCE, renewed_in_time) => renewed.context("every renewal was late")??,
    }
    cluster.finish().await
}

/// A cluster without workers, and a connection to its queue.
async fn start(ack_wait: Duration) -> anyhow::Result<(Cluster, Queue)> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .configured(|config| config.nats.ack_wait = format!("{}s", ack_wait.as_secs()));
    let cluster = setup.start_with(0).await?;
    let queue =
        Queue::connect(Settings { ack_wait, ..broker::settings(cluster.nats_url()?) }).await?;
    Ok((cluster, queue))
}

/// Pulls the only job, and returns its lease.
async fn pull(puller: &Puller) -> anyhow::Result<queue::JobLease> {
    Ok(broker::pull(puller, 1).await?.pop().context("no job came")?.lease)
}
