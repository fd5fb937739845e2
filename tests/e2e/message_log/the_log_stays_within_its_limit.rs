//! A tenant that writes several times the log's limit loses its own content, then its own oldest mail, and no counts.
//! No input that the database refuses stops a writer.
//!
//! The test publishes most events itself, because they are of several days.

use anyhow::Context as _;
use api::v1::{AuditEntry, Event, EventKind, LogCoverage, SearchRequest, StatisticsRequest};
use async_nats::jetstream;
use model::{Clock as _, JobId, SystemClock};
use rand::RngExt as _;
use rand::distr::Alphanumeric;
use tests::{Api, Cluster, Http, PATIENCE, Setup, eventually, letter, letter_of};

use super::any_events_are_counted_once::{ago, job, later, publish, until_true};
use super::{caught_up, replay, search, start_events, total};
use crate::PROGRAM;

const LIMIT: u64 = 16 << 20;
/// With their tags, they take twice the limit.
const JOBS: u64 = 8000;
/// So many of the first jobs wait until all others are delivered.
const WAITING: usize = 100;
const SUMS_ARE_EXACT: &str = "
    SELECT (SELECT sum(live) FROM table_bytes) = sum(bytes) AND (SELECT sum(bytes) FROM tenant_bytes) = sum(bytes)
    FROM (SELECT bytes FROM mail UNION ALL SELECT bytes FROM event UNION ALL SELECT bytes FROM content UNION ALL
          SELECT bytes FROM series UNION ALL SELECT bytes FROM counts UNION ALL SELECT bytes FROM audit) rows";

#[tokio::test]
async fn the_log_stays_within_its_limit() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").administered();
    let setup = setup.with_postgres().allowing("event left out of the message log");
    let setup = setup.allowing("content of a message not kept");
    // The flood can be faster than the removal of old data.
    let setup = setup.allowing("message log is at message_log.max_bytes, waiting for space");
    let setup = setup.configured(|config| config.message_log.max_bytes = LIMIT.to_string());
    let mut cluster = setup.start_with(1).await?;
    let stream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let entries = [("acme", true), ("acme", false), ("globex", false)];
    let entries = entries.map(|(tenant, is_admin)| call(tenant, is_admin, "Old"));
    // The retention drops its partition.
    let expired = of("globex", job("expired", 40, 0));
    let oldest = [expired, of("globex", job("oldest", 9, 0))];
    publish(&stream, [&entries[..], &oldest].concat()).await?;
    start_events(&mut cluster, "events").await?;
    for (tenant, api) in [("acme", &acme), ("globex", &globex)] {
        cluster.administer(&format!("tenant content {tenant} on")).await?;
        api.submit(letter_of(10_000, "ann@gmail.example")).await?;
    }
    until_true(cluster.postgres()?, "SELECT count(*) = 2 FROM content").await?;

    flood(&stream).await?;
    caught_up(&acme).await?;
    check(&mut cluster).await?;
    replay(&mut cluster, "events").await?;
    check(&mut cluster).await?;
    calls_displace_only_their_own(&mut cluster, &stream).await?;
    refused_input_stops_no_writer(&mut cluster, &stream).await?;
    until_true(cluster.postgres()?, SUMS_ARE_EXACT).await?;
    cluster.finish().await
}

fn of(tenant: &str, event: Event) -> Event {
    let tenant = tenant.into();
    Event { tenant, ..event }
}

fn noise(bytes: usize) -> String {
    let letters = rand::rng().sample_iter(Alphanumeric).take(bytes);
    letters.map(char::from).collect()
}

fn call(tenant: &str, is_admin: bool, method: &str) -> Event {
    Event {
        id: JobId::fresh().to_string(),
        kind: EventKind::Audit.into(),
        occurred_at: Some(api::timestamp_to_wire(SystemClock.now())),
        audit: Some(AuditEntry {
            tenant: tenant.into(),
            is_admin,
            method: method.into(),
            request: [("name".to_owned(), noise(1000))].into(),
            ..AuditEntry::default()
        }),
        ..Event::default()
    }
}

/// Five days of acme's mail. Each job has large tags, and a campaign of its own.
async fn flood(stream: &jetstream::Context) -> anyhow::Result<()> {
    let mut waiting = Vec::new();
    for first in (0..JOBS).step_by(WAITING) {
        let mut accepted = Vec::new();
        let mut delivered = Vec::new();
        for number in (first..).take(WAITING) {
            let days = 5 - (number * 5 / JOBS).cast_signed();
            let mut one = job(&format!("{number:0400}"), days, 0);
            one.accepted_at.iter_mut().for_each(|at| at.seconds += number.cast_signed());
            delivered.push(later(&one, EventKind::Delivered, "1:delivered", 0));
            one.tags = (0..4).map(|name| (name.to_string(), noise(1000))).collect();
            accepted.push(one);
        }
        if first == 0 {
            waiting = std::mem::take(&mut delivered);
        }
        publish(stream, [accepted, delivered].concat()).await?;
    }
    publish(stream, waiting).await
}

async fn coverage(api: &Api) -> anyhow::Result<LogCoverage> {
    let found = api.log().search(SearchRequest::default()).await?;
    found.into_inner().coverage.context("no coverage")
}

async fn check(cluster: &mut Cluster) -> anyhow::Result<()> {
    let verbs = cluster.verbs()?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let database = cluster.postgres()?;
    let size = "SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables";
    let size: u64 = database.query(size).await?.parse()?;
    assert!((LIMIT / 2..LIMIT).contains(&size), "{size} bytes");

    let of_flood = |campaign: Option<&str>| StatisticsRequest {
        until: ago(0, 0)
            .map(|today| prost_types::Timestamp { seconds: today.seconds - 3600, ..today }),
        campaign: campaign.map(String::from),
        ..StatisticsRequest::default()
    };
    let counts = total(&acme, of_flood(None)).await?;
    assert_eq!((counts.recipients, counts.delivered), (JOBS, JOBS));
    let unlabelled = total(&acme, of_flood(Some("(other)"))).await?.recipients;
    assert!((1..JOBS / 2).contains(&unlabelled), "{unlabelled}");

    // All mail since the coverage's start is there, and none before it. The writer checks the size every 10 s, and so
    // can remove mail once more after the last event, in the middle of the search.
    let (covered, found) = eventually("no mail is removed during a search", PATIENCE, async || {
        let before = coverage(&acme).await?;
        let found = search(&acme, SearchRequest::default()).await?;
        let after = coverage(&acme).await?;
        Ok((before.details_since == after.details_since).then_some((after, found)))
    })
    .await?;
    let since = covered.details_removed_until.context("nothing was removed")?;
    assert_eq!(covered.details_since, Some(since));
    assert!(covered.content_removed_until.is_some() && covered.counts_removed_until.is_none());
    let last_removed = (since.seconds % 86_400).cast_unsigned();
    let found = found.iter().filter_map(|it| it.campaign.parse::<u64>().ok());
    assert_eq!(Vec::from_iter(found), Vec::from_iter((last_removed + 1..JOBS).rev()));
    let shown = verbs.run(&["log", "--limit", "1"]).await?;
    assert!(shown.err.contains("has removed the details"), "{shown:?}");

    assert_eq!(coverage(&globex).await?.details_removed_until, None);
    assert_eq!(search(&globex, SearchRequest::default()).await?.len(), 2);
    assert_eq!(database.query("SELECT tenant FROM content").await?, "globex");
    let entries = database.query("SELECT count(*) FROM audit WHERE method = 'Old'");
    assert_eq!(entries.await?, "3");
    Ok(())
}

async fn calls_displace_only_their_own(
    cluster: &mut Cluster,
    stream: &jetstream::Context,
) -> anyhow::Result<()> {
    for _ in 0..3 {
        let calls = (0..500).map(|_| call("acme", false, "New"));
        publish(stream, calls.collect()).await?;
    }
    let left = "SELECT array_agg(owner ORDER BY owner) = '{(admin),globex}' FROM audit WHERE method = 'Old'";
    until_true(cluster.postgres()?, left).await?;
    for (tenant, has_lost) in [(0, true), (1, false)] {
        let http = Http::new(&cluster.url()?, cluster.key(tenant)?)?;
        let page = http.call("GET /v1/audit", &serde_json::Value::Null).await?;
        assert_eq!(page["removed_until"].is_string(), has_lost, "{tenant}");
    }
    Ok(())
}

/// In each table, one row of a batch violates a constraint.
async fn refused_input_stops_no_writer(
    cluster: &mut Cluster,
    stream: &jetstream::Context,
) -> anyhow::Result<()> {
    let globex = cluster.api(1)?;
    let database = cluster.postgres()?;
    let refuse = "ALTER TABLE mail ADD CHECK (campaign <> 'refused'); ALTER TABLE audit ADD CHECK (method <> 'Refused');
                  ALTER TABLE content ADD CHECK (size_bytes < 20000)";
    database.query(refuse).await?;
    let jobs = ["before", "refused", "after"].map(|name| of("globex", job(name, 0, 0)));
    let calls = ["Refused", "After"].map(|method| call("globex", false, method));
    publish(stream, [&jobs[..], &calls].concat()).await?;
    let refused = letter_of(30_000, "bob@gmail.example");
    let kept = letter("bob@gmail.example");
    globex.submit(refused).await?;
    globex.submit(kept).await?;
    let written = "SELECT (SELECT count(*) FROM content) = 2 AND EXISTS (SELECT FROM audit WHERE method = 'After')
                      AND (SELECT count(*) FROM mail WHERE campaign IN ('before', 'after')) = 2";
    until_true(database, written).await?;
    assert!(!coverage(&globex).await?.gaps.is_empty());
    for (metric, expected) in [
        ("postrider_log_gaps_total", 2.0),
        ("postrider_log_refused_content_total", 1.0),
        ("postrider_log_limit_bytes", LIMIT as f64),
    ] {
        eventually(metric, PATIENCE, async || {
            let value = cluster.metric("replay", metric, &[]).await?;
            Ok((value == Some(expected)).then_some(()))
        })
        .await?;
    }
    Ok(())
}
