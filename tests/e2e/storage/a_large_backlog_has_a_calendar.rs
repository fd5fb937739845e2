//! In a large stream, schedules come due only by its calendar: each once, and none early. They can still be recalled,
//! hastened and replaced (ADR 74).

use std::time::Duration;

use async_nats::jetstream;
use bytes::Bytes;
use futures_util::future::{join, try_join_all};
use model::{Class, Clock as _, Domain, JobId, SystemClock};
use queue::{Batching, Due, Extent, Queue, Settings, Tag, Waitlist, WaitlistReader};
use tests::{PATIENCE, Setup, eventually};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

const CLASS: Class = Class::Bulk;
const BATCHED: u64 = 100;

#[tokio::test]
async fn a_large_backlog_has_a_calendar() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| config.nats.lanes = 1);
    let cluster = setup.start_with(0).await?;
    let url = cluster.nats_url()?;
    let queue = Queue::connect(Settings { hashed_lanes: 1, ..broker::settings(url) }).await?;
    let publisher = queue.publisher();
    let domain = "gmail.example".parse::<Domain>()?;
    let lane = queue.lanes().lane(&domain, JobId::fresh());
    let after = |seconds| SystemClock.now() + Duration::from_secs(seconds);
    let schedule = |job, text: &str, due: Due, batching| {
        publisher.schedule(CLASS, &domain, job, due, Bytes::from(text.to_owned()), batching)
    };
    let due = async |text: &'static str| publisher.count_selected(&|job| job == text).await;
    let now = Due::from(after(0));
    let later = Due::from(after(3600));
    let filler = "x".repeat(500 << 10);
    for _ in 0..30 {
        schedule(JobId::fresh(), &filler, later, Batching::Single).await?;
    }

    // A start of ingest does not read this far.
    let overdue = Due::from(SystemClock.now() - Duration::from_secs(7200));
    schedule(JobId::fresh(), "overdue", overdue, Batching::Single).await?;
    assert_eq!(publisher.republish_overdue(Extent::Beginning).await?, 0);
    assert_eq!(publisher.republish_overdue(Extent::Whole).await?, 1);

    let batched = Vec::from_iter((0..=BATCHED).map(|_| JobId::fresh()));
    try_join_all(batched.iter().map(|job| schedule(*job, "batched", now, Batching::Allowed)))
        .await?;
    publisher.hasten(CLASS, &domain, batched[50], later.at, Instant::now()).await?;
    let replaced = JobId::fresh();
    schedule(replaced, "replaced", now, Batching::Single).await?;
    schedule(replaced, "replaced", later, Batching::Single).await?;
    for (text, seconds) in [("retried", 0), ("hastened", 13)] {
        schedule(JobId::fresh(), text, later, Batching::Single).await?;
        assert_eq!(publisher.hasten_selected(&|job| job == text, after(seconds)).await?, 1);
    }
    let waitlist = Waitlist::new(Tag::of(&"google"), &"acme".parse()?);
    schedule(
        JobId::fresh(),
        "recalled",
        Due { waitlist: Some(waitlist), ..later },
        Batching::Single,
    )
    .await?;
    publisher.waitlists(lane, CLASS).recall(&mut WaitlistReader::new(waitlist), 1).await?;
    // nats-server would fire a schedule within this time.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!([due("batched").await?, due("retried").await?, due("recalled").await?], [0, 1, 1]);

    let checks = async {
        eventually("the calendar's jobs are due", PATIENCE, async || {
            Ok((due("batched").await? >= BATCHED && due("hastened").await? > 0).then_some(()))
        })
        .await?;
        assert_eq!(publisher.count_selected(&|_| true).await?, BATCHED + 4);
        no_ticket_outlasts_the_mail(url).await
    };
    let worker = || publisher.calendar(lane, CLASS).keep();
    tokio::select! {
        checked = checks => checked?,
        _ = join(worker(), worker()) => anyhow::bail!("the calendar has ended"),
    }
    cluster.finish().await
}

async fn no_ticket_outlasts_the_mail(url: &str) -> anyhow::Result<()> {
    let stream = jetstream::new(async_nats::connect(url).await?).get_stream("DB-h0").await?;
    for kind in ["ds.>", "dl.>", "dr.>"] {
        stream.purge().filter(kind).await?;
    }
    eventually("the tickets are removed", PATIENCE, async || {
        Ok((broker::messages(url, &["DB-h0"]).await? == 0).then_some(()))
    })
    .await
}
