//! A recall makes the jobs of one waitlist due, in order and once, however many workers recall them (ADR 73).

use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use model::{Class, Clock as _, Domain, JobId, SystemClock};
use queue::{Batching, Due, PulledMessage, Queue, Stage, Tag, Waitlist, WaitlistReader};
use tests::Setup;
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

const CLASS: Class = Class::Bulk;

#[tokio::test]
async fn a_recall_moves_each_job_once() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    let publisher = queue.publisher();
    let domain = "gmail.example".parse::<Domain>()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let own = Waitlist::new(Tag::of(&"google"), &"acme".parse()?);
    let other = Waitlist::new(Tag::of(&"google"), &"globex".parse()?);
    let at = SystemClock.now() + Duration::from_secs(3600);
    let schedule = |job: JobId, waitlist, batching| {
        let payload = job.to_string().into();
        publisher.schedule(CLASS, &domain, job, Due { at, waitlist }, payload, batching)
    };
    let [first, attempted, foreign] = [(); 3].map(|()| JobId::fresh());
    schedule(first, Some(own), Batching::Single).await?;
    schedule(attempted, Some(own), Batching::Single).await?;
    schedule(foreign, Some(other), Batching::Single).await?;
    let mut batched: Vec<JobId> = (0..300).map(|_| JobId::fresh()).collect();
    try_join_all(batched.iter().map(|job| schedule(*job, Some(own), Batching::Allowed))).await?;
    // One job is deferred while its ticket is still there, and a cancellation takes another out of its batch.
    schedule(attempted, None, Batching::Single).await?;
    let cancelled = batched.remove(150);
    publisher.hasten(CLASS, &domain, cancelled, at, Instant::now()).await?;

    let waitlists = publisher.waitlists(lane, CLASS);
    assert_eq!(waitlists.list().await?.len(), 2);
    assert_eq!(waitlists.recall(&mut WaitlistReader::new(own), 1).await?.jobs, 1);
    let worker = async || {
        let mut reader = WaitlistReader::new(own);
        while !waitlists.recall(&mut reader, 100).await?.is_finished {}
        anyhow::Ok(())
    };
    tokio::try_join!(worker(), worker(), worker())?;
    assert_eq!(waitlists.list().await?, [(other, 1)]);

    let (leases, keep_leases) = queue.job_leases();
    let puller = queue.puller(lane, CLASS, Stage::Deferred, &leases);
    let pulling =
        async { anyhow::Ok(puller.pull(1000, usize::MAX).await?.try_collect::<Vec<_>>().await?) };
    let messages = tokio::select! {
        messages = pulling => messages?,
        () = keep_leases => anyhow::bail!("the leases have ended"),
    };
    let mut came = Vec::new();
    for message in messages {
        let jobs = match message {
            PulledMessage::Job(job) => vec![job],
            PulledMessage::ReadyBatch(jobs) => jobs,
            PulledMessage::ScheduledBatch(batch) => publisher.unpack(batch).await?,
        };
        for job in jobs {
            assert!(!job.redelivered && job.recall.is_some_and(|recall| recall.waitlist == own));
            came.push(str::from_utf8(&job.payload)?.parse::<JobId>()?);
        }
    }
    assert_eq!(came.remove(0), first);
    came.sort();
    batched.sort();
    assert_eq!(came, batched);
    let mut left = broker::subjects(cluster.nats_url()?).await?;
    left.retain(|subject| subject.starts_with("ds."));
    assert_eq!(left.len(), 3, "{left:?}");
    for job in [attempted, foreign, cancelled] {
        assert!(left.iter().any(|subject| subject.ends_with(&job.to_string())), "{left:?}");
    }
    cluster.finish().await
}
