//! Events that are odd, repeated, old or out of order count each recipient once. Events that expire before they are
//! written become a gap in every answer.
//!
//! The test publishes the events itself: Postrider makes some of them only after a crash, or after months.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{
    Counts, DeliveryTimeCount, Dimension, Engagement, Event, EventBatch, EventKind, Hop, Interval,
    JobState, LogStatus, MessageSummary, Reply, SearchRequest, Share, StatisticsRequest,
};
use async_nats::jetstream;
use jiff::{SignedDuration, Timestamp};
use model::{Clock as _, JobId, SystemClock};
use postrider::local::PostgresServer;
use prost::Message as _;
use tests::{Api, Cluster, PATIENCE, Setup, eventually};
use tokio::time::timeout;

use super::{caught_up, replay, search, start_events, statistics, total};
use crate::PROGRAM;

/// More campaigns than are counted for a tenant in a day.
const CAMPAIGNS: u64 = 2010;
/// Leaves a partition that is overdue, and holds its table like searches that overlap, until somebody outwaits them.
const ENDLESS_SEARCHES: &str = "
    BEGIN; CREATE TABLE mail_20000101 PARTITION OF mail FOR VALUES FROM ('2000-01-01') TO ('2000-01-02'); COMMIT;
    BEGIN; LOCK mail IN ACCESS SHARE MODE;
    DO $$ BEGIN
      WHILE NOT EXISTS (SELECT FROM pg_locks WHERE waitstart < clock_timestamp() - interval '1.2s') LOOP
        PERFORM pg_sleep(0.1);
      END LOOP;
    END $$";

#[tokio::test]
async fn any_events_are_counted_once() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").with_postgres();
    let mut cluster = setup.saying_anything().start_with(0).await?;
    let api = cluster.api(0)?;
    let stream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let old = old_mail();
    let scheduled = job("scheduled", 40, 0);
    let due = Event { next_attempt_at: ago(0, 0), ..scheduled.clone() };
    let story = story();
    // Two transactions, and the later events first.
    let (early, late) = story.split_at(3);
    publish(&stream, [&old[..], &[due], late, late].concat()).await?;
    // As for an upgrade by logical replication. A table without a primary key then refuses changes.
    cluster.postgres()?.query("CREATE PUBLICATION everything FOR ALL TABLES").await?;
    start_events(&mut cluster, "events").await?;
    caught_up(&api).await?;
    let delivered = later(&scheduled, EventKind::Delivered, "1:delivered", 40 * 24);
    let hop = Some(Hop { provider: "google".into(), ..Hop::default() });
    let delivered = Event { hop, ..delivered };
    publish(&stream, [early, &[delivered]].concat()).await?;
    publish(&stream, (0..CAMPAIGNS).map(of_globex).collect()).await?;
    stream.publish("ev.0", "no batch".into()).await?.await?;
    caught_up(&api).await?;

    check(&cluster, &api).await?;
    leave_running(cluster.postgres()?, ENDLESS_SEARCHES).await?;
    replay(&mut cluster, "events").await?;
    let overdue = "SELECT to_regclass('mail_20000101') IS NULL";
    until_true(cluster.postgres()?, overdue).await?;
    check(&cluster, &api).await?;
    an_abandoned_search_delays_no_other_tenant(&mut cluster).await?;
    lost_events_are_a_gap(&mut cluster, &api, &stream).await?;
    cluster.finish().await
}

pub(super) async fn publish(stream: &jetstream::Context, events: Vec<Event>) -> anyhow::Result<()> {
    let batch = EventBatch { events }.encode_to_vec();
    stream.publish("ev.0", batch.into()).await?.await?;
    Ok(())
}

/// An `hour` of the day some `days` ago.
pub(super) fn ago(days: i64, hour: i64) -> Option<prost_types::Timestamp> {
    let today = SystemClock.now().as_second() / 86_400;
    let time = Timestamp::from_second((today - days) * 86_400 + hour * 3600);
    time.ok().map(api::timestamp_to_wire)
}

/// The event `accepted` of a job with a campaign of its own.
pub(super) fn job(campaign: &str, days: i64, hour: i64) -> Event {
    let id = JobId::derived(&[campaign.as_bytes(), &hour.to_be_bytes()]);
    Event {
        id: format!("{id}:0:accepted"),
        kind: EventKind::Accepted.into(),
        occurred_at: ago(days, hour),
        accepted_at: ago(days, hour),
        tenant: "acme".into(),
        message_id: id.to_string(),
        job_id: id.to_string(),
        recipient: "ann@gmail.example".into(),
        campaign: campaign.into(),
        message: Some(MessageSummary::default()),
        ..Event::default()
    }
}

/// An event of the job of `accepted`, some `hours` after it.
pub(super) fn later(accepted: &Event, kind: EventKind, id: &str, hours: i64) -> Event {
    let at = accepted.accepted_at.as_ref().and_then(api::timestamp_from_wire);
    Event {
        id: format!("{}:{id}", accepted.job_id),
        kind: kind.into(),
        attempt: id[..1].parse().unwrap_or_default(),
        occurred_at: at.map(|at| api::timestamp_to_wire(at + SignedDuration::from_hours(hours))),
        message: None,
        ..accepted.clone()
    }
}

/// Mail of two hours of a day beyond the retention, and of a day beyond that of statistics.
fn old_mail() -> Vec<Event> {
    let jobs = [job("old", 40, 3), job("old", 40, 5), job("ancient", 800, 0)];
    let delivered = jobs.each_ref().map(|it| later(it, EventKind::Delivered, "1:delivered", 0));
    [jobs, delivered].concat()
}

/// Everything that can happen to one job, with NUL in every text.
fn story() -> Vec<Event> {
    let mut accepted = job("story", 2, 1);
    accepted.tags = [("a\0".to_owned(), "\0".to_owned())].into();
    accepted.list = "\0é".repeat(2000);
    accepted.message = Some(MessageSummary {
        subject: "Hello\0world, ΣΟΦΟΣ İzmir Isparta sıfır".into(),
        header_message_id: "<\0>".repeat(2000),
        ..MessageSummary::default()
    });
    let opened = |number: u32, machine: &str, is_anonymous| Event {
        engagement: Some(Engagement {
            machine: machine.into(),
            is_first: number == 1,
            is_anonymous,
            user_agent: "\0".into(),
            ..Engagement::default()
        }),
        ..later(&accepted, EventKind::Opened, &format!("0:opened:{number}"), 3)
    };
    let anonymous = |number| Event {
        id: JobId::fresh().to_string(),
        kind: EventKind::Clicked.into(),
        tenant: "acme".into(),
        campaign: "story".into(),
        occurred_at: ago(1, 0),
        engagement: opened(number, "", true).engagement,
        ..Event::default()
    };
    let mut deferred = later(&accepted, EventKind::Deferred, "1:deferred", 0);
    deferred.reply = Some(Reply {
        code: 451,
        enhanced_code: String::new(),
        text: "\0\\x00'); DROP TABLE mail; --".into(),
    });
    let mut refused = later(&accepted, EventKind::Suppressed, "0:suppressed:submission", 0);
    refused.at_submission = true;
    // It came after the job's history in Redis had expired.
    let complained = Event {
        id: format!("{}:0:complained", accepted.job_id),
        kind: EventKind::Complained.into(),
        tenant: "acme".into(),
        job_id: accepted.job_id.clone(),
        occurred_at: ago(1, 0),
        ..Event::default()
    };
    vec![
        refused,
        accepted.clone(),
        deferred,
        complained,
        opened(1, "", false),
        opened(2, "", false),
        opened(3, "scanner", false),
        anonymous(1),
        anonymous(2),
        later(&accepted, EventKind::Delivered, "2:delivered", 1),
    ]
}

fn of_globex(number: u64) -> Event {
    Event { tenant: "globex".into(), ..job(&format!("order-{number}"), 1, 0) }
}

async fn check(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let of = |campaign: &str| StatisticsRequest {
        campaign: Some(campaign.into()),
        interval: Interval::Hour.into(),
        ..StatisticsRequest::default()
    };
    let delivered = |recipients, within_seconds| Counts {
        recipients,
        accepted: recipients,
        delivered: recipients,
        delivery_times: vec![DeliveryTimeCount { within_seconds, recipients }],
        bounce_rate: Some(Share { part: 0, whole: recipients }),
        complaint_rate: Some(Share { part: 0, whole: recipients }),
        ..Counts::default()
    };
    let expected =
        Counts { complained: 1, opened: 1, opens: 2, clicked: 1, clicks: 2, ..delivered(1, 3600) };
    let expected = Counts { complaint_rate: Some(Share { part: 1, whole: 1 }), ..expected };
    assert_eq!(total(api, of("story")).await?, expected);
    let without_feedback = Counts { complaint_rate: Some(Share::default()), ..delivered(1, 1) };
    assert_eq!(total(api, of("scheduled")).await?, without_feedback);
    assert_eq!(total(api, of("ancient")).await?.recipients, 0);
    let folded = statistics(api, of("old")).await?.rows.into_iter();
    let folded = Vec::from_iter(folded.map(|row| (row.period, row.counts)));
    assert_eq!(folded, [(ago(40, 0), Some(delivered(2, 1)))]);

    let found = search(api, SearchRequest::default()).await?;
    let states = Vec::from_iter(found.iter().map(|it| (&*it.campaign, it.state())));
    assert_eq!(states, ["story", "scheduled"].map(|it| (it, JobState::Delivered)));
    let subject = found[0].message.as_ref().map(|it| &*it.subject);
    assert_eq!((subject, found[0].opens), (Some("Hello world, ΣΟΦΟΣ İzmir Isparta sıfır"), 2));
    for part in ["o\0w", "ΣΟΦΟΣ", "σοφος", "İzmir", "Isparta sıfır"] {
        let opened = SearchRequest {
            statuses: vec![LogStatus::Opened.into()],
            subject: part.into(),
            ..SearchRequest::default()
        };
        assert_eq!(search(api, opened).await?, found[..1], "{part}");
    }

    let campaigns = StatisticsRequest {
        group_by: vec![Dimension::Campaign.into()],
        ..StatisticsRequest::default()
    };
    let answer = statistics(&cluster.api(1)?, campaigns).await?;
    let largest = answer.rows[0].counts.as_ref().map(|it| it.queued);
    assert_eq!((&*answer.rows[0].campaign, largest), ("(other)", Some(10)));
    assert!(answer.is_truncated);
    assert_eq!(answer.total.map(|it| it.recipients), Some(CAMPAIGNS));
    Ok(())
}

pub(super) async fn until_true(database: &PostgresServer, query: &str) -> anyhow::Result<()> {
    eventually(query, PATIENCE, async || Ok((database.query(query).await? == "t").then_some(())))
        .await
}

/// Returns when `statements` sleep. They go on without their client.
async fn leave_running(database: &PostgresServer, statements: &str) -> anyhow::Result<()> {
    let sleeps = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    tokio::select! {
        ended = database.query(statements) => anyhow::bail!("they have ended: {ended:?}"),
        sleeping = until_true(database, sleeps) => sleeping,
    }
}

/// A lock on the table `mail` makes a search slow. Statistics do not read that table.
async fn an_abandoned_search_delays_no_other_tenant(cluster: &mut Cluster) -> anyhow::Result<()> {
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let database = cluster.postgres()?;
    leave_running(database, "BEGIN; LOCK mail; SELECT pg_sleep(120)").await?;
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE 'SELECT found%'";
    tokio::select! {
        found = search(&acme, SearchRequest::default()) => anyhow::bail!("it has ended: {found:?}"),
        waiting = until_true(database, waits) => waiting?,
    }
    // As many calls as ingest has connections.
    for _ in 0..8 {
        let nothing = StatisticsRequest { since: ago(0, 0), ..StatisticsRequest::default() };
        let answer = timeout(Duration::from_secs(4), statistics(&globex, nothing));
        answer.await.context("globex waits for acme's search")??;
    }
    let unlock = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    database.query(unlock).await.map(drop)
}

async fn lost_events_are_a_gap(
    cluster: &mut Cluster,
    api: &Api,
    stream: &jetstream::Context,
) -> anyhow::Result<()> {
    let gaps = async || {
        let found = api.log().search(SearchRequest::default()).await?;
        anyhow::Ok(found.into_inner().coverage.context("no coverage")?.gaps)
    };
    assert_eq!(gaps().await?, []);
    // After the outage, the first connections can only read, as if they had reached a standby during a failover.
    let standby = "ALTER DATABASE postgres SET default_transaction_read_only = on";
    cluster.postgres()?.query(standby).await?;
    cluster.postgres()?.stop().await?;
    cluster.logged("replay", "message log not written").await?;
    publish(stream, vec![job("lost", 0, 0)]).await?;
    let lost_at = SystemClock.now();
    publish(stream, vec![job("kept", 0, 0)]).await?;
    stream.get_stream("EVENTS").await?.purge().keep(1).await?;
    cluster.postgres()?.start_again().await?;
    tests::eventually("a search works", tests::PATIENCE, async || Ok(gaps().await.ok())).await?;
    let read_only_at = SystemClock.now();
    let primary = "BEGIN READ WRITE; ALTER DATABASE postgres RESET ALL; COMMIT";
    cluster.postgres()?.query(primary).await?;
    caught_up(api).await?;
    let stale = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'postrider' AND backend_start < '{read_only_at}'"
    );
    let database = cluster.postgres()?;
    tests::eventually("they are replaced", tests::PATIENCE, async || {
        gaps().await?;
        Ok((database.query(&stale).await? == "0").then_some(()))
    })
    .await?;

    let [gap] = gaps().await?[..] else {
        anyhow::bail!("not one gap: {:?}", gaps().await?);
    };
    let [since, until] = [gap.since, gap.until].map(|it| api::timestamp_from_wire(&it?));
    assert!((since..=until).contains(&Some(lost_at)), "{gap:?}");
    let newest = search(api, SearchRequest::default()).await?.remove(0);
    assert_eq!(newest.campaign, "kept");
    let shown = cluster.verbs()?.run(&["stats"]).await?;
    assert!(shown.err.contains("the log has a gap"), "{shown:?}");
    let counted = cluster.metric("replay", "postrider_log_gaps_total", &[]);
    assert_eq!(counted.await?, Some(1.0));
    Ok(())
}
