//! `top`, `resume` and the metrics of every ingest process count waiting mail as the ledger does, wherever it waits.

use std::time::Duration;

use anyhow::ensure;
use api::v1::{Grouping, SubmitRequest, TopRequest, TopResponse};
use mailsim::config::{Policy, RawProvider};
use mailsim::ledger::Outcome;
use model::{Clock as _, SystemClock};
use postrider::local::{Service, free_port};
use tests::{
    ADMIN_KEY, Cluster, PATIENCE, Setup, bulk, eventually, letter, letter_of, limited, provider,
    sized, submit_all,
};
use tokio::time::{Instant, sleep};

use crate::PROGRAM;
use crate::support::broker;

/// The recipients of each of the four kinds of mail.
const RECIPIENTS: usize = 250;
const ALL_RECIPIENTS: usize = 5000;
const TOLERANCE: f64 = 0.05;
/// At full size: how long after the last submission the count must be right, and for how long it is then watched.
const SETTLING: Duration = Duration::from_secs(30);
const WATCHING: Duration = Duration::from_secs(30);
/// A sample is used for a minute, and the count after that replaces it (ADR 55).
const NEXT_SAMPLE: Duration = Duration::from_secs(80);
const INGESTS: [&str; 3] = ["ingest", "ingest-2", "ingest-3"];
const WAITING: &str = "postrider_queue_waiting";
/// Each domain, and the labels of its mail.
const KINDS: [(&str, &str); 4] = [
    ("limited.example", r#"class="transactional",provider="limited",reason="rate""#),
    ("refusing.example", r#"class="bulk",provider="other",reason="deferred""#),
    ("yahoo.example", r#"class="bulk",provider="other",reason="scheduled""#),
    ("gmail.example", r#"class="bulk",provider="other",reason="suspended""#),
];
const CAMPAIGN: [&str; 2] = ["--campaign", "spring"];

#[tokio::test]
async fn waiting_mail_is_counted() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).with_cluster_lanes().tenant("globex").administered().configured(
            |config| {
                config.delivery.providers = vec![limited("limited", 1)];
                // So that the mail behind the limit does not fit into the worker.
                config.delivery.window = sized(100, config.delivery.window);
                // A rate does not grow while everything is deferred.
                config.delivery.limits.start_rate = "1000/s".to_owned();
                config.delivery.retry_delays = vec!["1h".into()];
                let refusing = RawProvider { policy: Policy::Defer, ..provider("refusing") };
                config.mailsim.providers.extend([provider("limited"), refusing]);
            },
        );
    let mut cluster = setup.start_with(0).await?;
    let each = sized(RECIPIENTS, ALL_RECIPIENTS);
    suspend(&cluster, &CAMPAIGN).await?;
    submit(&cluster, each).await?;
    let submitted_at = Instant::now();
    without_a_worker(&cluster, each).await?;

    cluster.stack()?.start_worker("worker-1")?;
    // These have seen no submission.
    for name in &INGESTS[1..] {
        let address = free_port()?.to_string();
        let environment = [("POSTRIDER__INGEST__LISTEN", address.as_str())];
        cluster.start_service(&Service {
            environment: &environment,
            ..Service::new(name, "ingest")
        })?;
        cluster.logged(name, "ingest listening").await?;
    }
    eventually("mail behind the limit is postponed", PATIENCE, async || {
        let subjects = broker::subjects(cluster.nats_url()?).await?;
        Ok(subjects.iter().any(|subject| subject.starts_with("ds.t.")).then_some(()))
    })
    .await?;
    let mut last = Ok(());
    let agreeing = eventually("all counts agree with the ledger", PATIENCE, async || {
        last = compare(&cluster, each).await;
        sleep(Duration::from_millis(500)).await;
        Ok(last.is_ok().then_some(()))
    });
    agreeing.await.or(last)?;
    if sized(false, true) {
        tokio::time::sleep_until(submitted_at + SETTLING).await;
        let until = Instant::now() + WATCHING;
        while Instant::now() < until {
            compare(&cluster, each).await?;
            sleep(Duration::from_secs(1)).await;
        }
    }
    resuming_counts_the_same(&cluster, each).await?;
    cluster.finish().await
}

/// A backlog that is too large to read is estimated, and says so.
#[tokio::test]
#[ignore = "stores 600 MB: make proof"]
async fn a_large_backlog_is_estimated() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .administered()
        .configured(|config| config.nats.lanes = 1);
    let cluster = setup.start_with(0).await?;
    // Single messages, because the recipients of one message share its body, and have small jobs.
    for (domain, count) in [("gmail.example", 2000), ("yahoo.example", 1000)] {
        let large = |number| letter_of(200 << 10, &format!("customer{number}@{domain}"));
        submit_all(&cluster.api(0)?, (0..count).map(large), drop).await?;
    }
    // A sample from the middle of the submissions lacks most of the second domain.
    sleep(NEXT_SAMPLE).await;
    let counted = top(&cluster, Grouping::Domain).await?;
    let total = counted.total.clone().unwrap_or_default();
    let gmail = row(&counted, "gmail.example");
    println!("{} of 3000 in all, {gmail} of 2000 to one domain", total.waiting);
    assert!(counted.estimated && total.waiting.abs_diff(3000) < 600, "{counted:?}");
    assert!((1400.0..2600.0).contains(&gmail), "{counted:?}");
    let estimated = cluster.metric("ingest", "postrider_queue_waiting_estimated", &[]);
    assert_eq!(estimated.await?, Some(1.0));
    let shown = cluster.verbs()?.run(&["top"]).await?.out;
    assert!(shown.starts_with("about "), "{shown}");
    cluster.finish().await
}

/// Submits `each` recipients of every kind. The scheduled mail is of the second tenant.
async fn submit(cluster: &Cluster, each: usize) -> anyhow::Result<()> {
    let tomorrow = SystemClock.now() + Duration::from_secs(24 * 3600);
    let scheduled = SubmitRequest { send_at: Some(api::timestamp_to_wire(tomorrow)), ..bulk("") };
    let campaign = SubmitRequest { campaign: "spring".into(), ..bulk("") };
    let mail = [(0, letter("")), (0, bulk("")), (1, scheduled), (0, campaign)];
    for ((domain, _), (tenant, request)) in KINDS.iter().zip(mail) {
        submit_all(&cluster.api(tenant)?, to_many(&request, domain, each), drop).await?;
    }
    Ok(())
}

/// Messages of very different numbers of recipients, so that no average gives the count.
fn to_many(request: &SubmitRequest, domain: &str, recipients: usize) -> Vec<SubmitRequest> {
    let mut addresses = (0..recipients).map(|number| format!("customer{number}@{domain}"));
    let requests = [40, 1, 1, 7, 1].into_iter().cycle().map(|size| SubmitRequest {
        recipients: addresses.by_ref().take(size).collect(),
        ..request.clone()
    });
    requests.take_while(|request| !request.recipients.is_empty()).collect()
}

/// Nothing moves yet, so the count is exact.
async fn without_a_worker(cluster: &Cluster, each: usize) -> anyhow::Result<()> {
    let each = each as f64;
    eventually("each tenant's mail is counted", PATIENCE, async || {
        let counted = top(cluster, Grouping::Tenant).await?;
        let rows = [row(&counted, "acme"), row(&counted, "globex")];
        Ok((!counted.estimated && rows == [3.0 * each, each]).then_some(()))
    })
    .await?;
    let unsent = cluster.metric("ingest", WAITING, &[r#"reason="no_worker""#]);
    assert_eq!(unsent.await?, Some(2.0 * each));
    Ok(())
}

/// Fails unless `top` and the metrics of all ingest processes agree with the ledger.
async fn compare(cluster: &Cluster, each: usize) -> anyhow::Result<()> {
    let counted = top(cluster, Grouping::Domain).await?;
    let ledger = cluster.ledger()?;
    for (domain, labels) in KINDS {
        let delivered = ledger.iter().filter(|entry| {
            entry.outcome == Outcome::Accepted && entry.recipient.ends_with(domain)
        });
        let truth = (each - delivered.count()) as f64;
        let labels: Vec<&str> = labels.split(',').collect();
        let mut counts = vec![row(&counted, domain)];
        for ingest in INGESTS {
            counts.push(cluster.metric(ingest, WAITING, &labels).await?.unwrap_or_default());
        }
        let agree = counts.iter().all(|count| (count - truth).abs() <= truth * TOLERANCE);
        ensure!(agree && !counted.estimated, "{domain}: {counts:?} for {truth}; {counted:?}");
    }
    // The figure that the dashboard shows as the transactional delay.
    let labels: Vec<&str> = KINDS[0].1.split(',').collect();
    let age = cluster.metric("ingest", "postrider_queue_waiting_oldest_seconds", &labels);
    let age = Duration::from_secs_f64(age.await?.unwrap_or_default());
    let first_sent = ledger.iter().map(|entry| entry.time).min();
    let as_of = counted.as_of.as_ref().and_then(api::timestamp_from_wire);
    ensure!(as_of.map(|as_of| as_of - age) <= first_sent, "the oldest is only {age:?} old");
    Ok(())
}

/// The campaign's mail stays suspended when its domain is resumed, and deferred mail is released.
async fn resuming_counts_the_same(cluster: &Cluster, each: usize) -> anyhow::Result<()> {
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    for (domain, counted, empty) in [
        ("gmail.example", "still_suspended", "due"),
        ("refusing.example", "due", "still_suspended"),
    ] {
        suspend(cluster, &["--domain", domain]).await?;
        let resumed = admin.run(&["resume", "-o", "json", "--domain", domain]).await?.json()?;
        let [counted, empty] =
            [counted, empty].map(|field| resumed[field].as_f64().unwrap_or(f64::NAN));
        let error = (counted - each as f64).abs().max(empty);
        assert!(!counted.is_nan() && error <= each as f64 * TOLERANCE, "{resumed}");
    }
    Ok(())
}

async fn suspend(cluster: &Cluster, selection: &[&str]) -> anyhow::Result<()> {
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let order = ["suspend", "--for", "1h", "--reason", "typo", "--by", "ann"];
    let printed = admin.run(&[&order, selection].concat()).await?;
    ensure!(printed.code == Some(0), "{printed:?}");
    Ok(())
}

async fn top(cluster: &Cluster, by: Grouping) -> anyhow::Result<TopResponse> {
    let request = TopRequest { by: by.into(), ..TopRequest::default() };
    Ok(cluster.admin()?.operations().top(request).await?.into_inner())
}

/// The waiting mail in the row `name`.
fn row(counted: &TopResponse, name: &str) -> f64 {
    let row = counted.rows.iter().find(|row| row.name == name);
    row.map_or(0.0, |row| row.waiting as f64)
}
