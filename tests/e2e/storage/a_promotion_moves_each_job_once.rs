//! A promotion makes the jobs of one waitlist ready, in order and once, however many workers promote them. A job whose
//! ticket is lost gets a new one (ADR 90).

use std::time::Duration;

use futures_util::future::try_join_all;
use model::{Class, Clock as _, Domain, JobId, SystemClock};
use queue::{Batching, JobRef, PromotionRequest, Queue, Stage, WaitReason, WaitlistReader};
use tests::Setup;
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

const CLASS: Class = Class::Bulk;

#[tokio::test]
async fn a_promotion_moves_each_job_once() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    let publisher = queue.publisher();
    let domain = "gmail.example".parse::<Domain>()?;
    let globex = "globex".parse()?;
    let job = |id| broker::job(id, CLASS, &domain);
    let until = SystemClock.now() + Duration::from_secs(3000);
    let wait = async |job: JobRef<'_>, cause, batching| {
        publisher.wait(job, cause, until, job.id.to_string().into(), batching).await
    };
    let [first, attempted, foreign] = [(); 3].map(|()| JobId::fresh());
    wait(job(first), WaitReason::Dns, Batching::Single).await?;
    wait(job(attempted), WaitReason::Dns, Batching::Single).await?;
    wait(JobRef { tenant: &globex, ..job(foreign) }, WaitReason::Dns, Batching::Single).await?;
    let mut batched: Vec<JobId> = (0..300).map(|_| JobId::fresh()).collect();
    try_join_all(batched.iter().map(|id| wait(job(*id), WaitReason::Dns, Batching::Allowed)))
        .await?;
    // One job is deferred while its ticket is still there, and two are woken out of the same batch.
    wait(job(attempted), WaitReason::Time, Batching::Single).await?;
    let woken: Vec<JobId> = batched.drain(150..152).collect();
    for id in &woken {
        publisher.wake(job(*id), Instant::now()).await?;
    }

    let lane = queue.lanes().lane(&domain, first);
    let mut waitlists = publisher.waitlists(lane, CLASS);
    let mut listed = waitlists.list().await?;
    listed.sort();
    let [due @ .., own, other] = &listed[..] else {
        anyhow::bail!("{listed:?}");
    };
    let demand = |bytes| PromotionRequest {
        cause: WaitReason::Dns,
        bytes,
        max_bytes: bytes,
        min_job_bytes: 100,
    };
    let worker = async |waitlist: &queue::Waitlist| {
        let mut reader = WaitlistReader::new(waitlist.clone());
        loop {
            let promoted = waitlists.promote(&mut reader, demand(2500)).await?;
            assert!(promoted.bytes <= 2500, "a larger batch is split");
            if promoted.is_finished {
                return anyhow::Ok(());
            }
        }
    };
    try_join_all(due.iter().map(worker)).await?;
    let promoted = waitlists.promote(&mut WaitlistReader::new(own.clone()), demand(1)).await?;
    assert_eq!(promoted.bytes, 100);
    tokio::try_join!(worker(own), worker(own), worker(own))?;
    assert_eq!(waitlists.list().await?, std::slice::from_ref(other));

    let (leases, _) = queue.job_leases();
    let mut came = Vec::new();
    for job in broker::pull(&queue.puller(lane, CLASS, Stage::Waiting, &leases), 1000).await? {
        assert!(
            !job.redelivered && job.promoted_for == Some((own.tenant.clone(), WaitReason::Dns))
        );
        came.push(str::from_utf8(&job.payload)?.parse::<JobId>()?);
    }
    assert_eq!(Vec::from_iter(came.drain(..3)), [woken[0], woken[1], first]);
    came.sort();
    batched.sort();
    assert_eq!(came, batched);
    let mut left = broker::subjects(cluster.nats_url()?).await?;
    left.retain(|subject| subject.starts_with("ds."));
    assert_eq!(left.len(), 2, "{left:?}");
    for job in [attempted, foreign] {
        assert!(left.iter().any(|subject| subject.ends_with(&job.to_string())), "{left:?}");
    }

    assert_eq!(publisher.replace_lost_tickets().await?, 0);
    let jetstream = async_nats::jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let stream = jetstream.get_stream(lane.stream(CLASS, Stage::Waiting)).await?;
    stream.purge().filter("dw.>").await?;
    assert!(waitlists.list().await?.is_empty());
    assert_eq!(publisher.replace_lost_tickets().await?, 2);
    assert_eq!(waitlists.list().await?, std::slice::from_ref(other));
    cluster.finish().await
}
