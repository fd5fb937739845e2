//! A learned rate stays in force when a worker and Redis are lost together. Without refusals, it grows to full speed.

use std::time::Duration;

use api::v1::ListLimitsRequest;
use jiff::Timestamp;
use mailsim::config::{RawHiddenLimit, RawProvider};
use mailsim::ledger::Entry;
use model::{Clock as _, SystemClock};
use tests::{Books, Cluster, Setup, flush_all, letter, provider, submit_all};

use crate::PROGRAM;

const TIMEOUT: Duration = Duration::from_secs(300);

async fn start(
    learning: bool,
    hidden_limits: Vec<RawHiddenLimit>,
    workers: usize,
) -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().saying_anything();
    let setup = setup.configured(|config| {
        config.delivery.limits.learning = learning;
        config.mailsim.providers = vec![RawProvider { hidden_limits, ..provider("hiding") }];
    });
    setup.start_with(workers).await
}

/// Mail to many domains, so that all workers send.
fn letters(numbers: std::ops::Range<usize>) -> impl Iterator<Item = api::v1::SubmitRequest> {
    numbers.map(|number| letter(&format!("ann+{number}@d{}.hiding.example", number % 32)))
}

/// The attempts per second in the busiest 10 s of `ledger` that begin and end within `seconds` after `since`.
fn peak_rate(ledger: &[Entry], since: Timestamp, seconds: f64) -> f64 {
    let times = ledger.iter().map(|entry| entry.time.duration_since(since));
    let mut times: Vec<f64> = times.map(|time| time.as_secs_f64()).collect();
    times.retain(|time| (0.0..seconds).contains(time));
    times.sort_by(f64::total_cmp);
    let counts = times.iter().enumerate();
    let counts = counts.map(|(first, at)| times.partition_point(|time| *time < at + 10.0) - first);
    counts.max().unwrap_or(0) as f64 / 10.0
}

#[tokio::test]
#[ignore = "takes two minutes: make proof"]
async fn a_learned_rate_outlives_a_worker_and_redis() -> anyhow::Result<()> {
    const MESSAGES: usize = 8000;
    let limit = RawHiddenLimit { messages: 100, ..RawHiddenLimit::default() };
    let mut cluster = start(true, vec![limit], 4).await?;
    let api = cluster.api(0)?;
    let mut books = Books::reporting_duplicates();
    let mut events = api.events().await?;
    submit_all(&api, letters(0..MESSAGES), |answer| books.accepted(answer)).await?;
    books.read_until_ended(MESSAGES / 2, &mut events, TIMEOUT).await?;
    let mut limits = cluster.admin()?.limits();
    let listed = limits.list_limits(ListLimitsRequest::default()).await?;
    let learned = listed.into_inner().learned.remove(0);
    assert!(learned.cut_at.is_some(), "{learned:?}");

    let struck_at = SystemClock.now();
    cluster.kill("worker-1").await?;
    flush_all(&cluster.stack()?.redis().url).await?;
    books.read_until_ended(MESSAGES, &mut events, TIMEOUT).await?;
    let ledger = cluster.ledger()?;
    let times = peak_rate(&ledger, struck_at, f64::MAX) / learned.messages_per_second;
    println!("the busiest 10 s carried {times:.2} times the learned rate");
    assert!(times <= 1.5, "{learned:?}");
    let reconciled = books.reconcile(ledger);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    cluster.finish().await
}

/// The messages per second that this machine accepts and sends if no rate is learned.
async fn full_speed() -> anyhow::Result<f64> {
    const MESSAGES: usize = 20_000;
    let cluster = start(false, Vec::new(), 2).await?;
    let api = cluster.api(0)?;
    let started_at = SystemClock.now();
    submit_all(&api, letters(0..MESSAGES), drop).await?;
    let rate = peak_rate(&cluster.ledger()?, started_at, f64::MAX);
    cluster.finish().await?;
    Ok(rate)
}

#[tokio::test]
#[ignore = "takes two minutes: make proof"]
async fn a_receiver_without_limits_gets_full_speed_within_90_seconds() -> anyhow::Result<()> {
    // A steady load needs some CPU to spare.
    let offered = (full_speed().await? * 0.8).min(1500.0) as usize;
    let cluster = start(true, Vec::new(), 2).await?;
    let api = cluster.api(0)?;
    let started_at = SystemClock.now();
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    for second in 0..90 {
        seconds.tick().await;
        let numbers = second * offered..(second + 1) * offered;
        submit_all(&api, letters(numbers), drop).await?;
    }
    let ledger = cluster.ledger()?;
    let rates = [10.0, 30.0, 90.0].map(|seconds| peak_rate(&ledger, started_at, seconds));
    println!("of {offered} messages per second, within 10, 30 and 90 s: {rates:?}");
    assert!(rates[0] < offered as f64 / 4.0, "a new path starts slowly");
    assert!(rates[2] >= offered as f64 * 0.95);
    cluster.finish().await
}
