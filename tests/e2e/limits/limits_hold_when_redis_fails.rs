//! Two workers send to a rate-limited provider while Redis is killed, paused, or wiped every
//! second. The limit holds, sending continues, and no mail is lost.

use std::time::Duration;

use jiff::Timestamp;
use model::{Clock as _, SystemClock};
use rustix::process::Signal;
use tests::{Books, Cluster, Setup, flush_all, letter, sized, submit_all};

use crate::PROGRAM;

const MESSAGES: usize = 1840;
/// The messages sent before the fault, so that the workers know of each other. For its first 12 s,
/// a Redis is treated as possibly wiped.
const BEFORE: usize = 600;
const RATE: f64 = 40.0;
const CONNECTIONS: u32 = 10;
/// How much a limit may be exceeded.
const TOLERANCE: f64 = 1.02;
/// The share of the limit that must be used over [`MEASURED`] after the fault begins, while both
/// workers have a backlog. Later, one finishes first and the other keeps to its share. Outside
/// `make proof` it is enough that sending continues.
const USED: [f64; 2] = [0.2, 0.7];
/// Seconds.
const MEASURED: f64 = 20.0;
/// Windows over which the limit must hold.
const WINDOWS: [u64; 3] = [1, 5, 10];
/// The allowed variation, in seconds, of the time from token to arrival: on a busy machine, and in
/// `make proof`.
const JITTER: [f64; 2] = [1.0, 0.1];
/// Windows begin this many seconds after the first arrival. Until then, tokens wait for new
/// connections and Redis is healthy.
const STARTING: f64 = 2.0;
const TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Clone, Copy)]
enum Fault {
    /// Killed, and not restarted.
    Dies,
    /// Paused for longer than any of its keys is needed, and then resumed.
    Stops,
    /// Wiped every second.
    Forgets,
}

#[tokio::test]
async fn limits_hold_when_redis_dies() -> anyhow::Result<()> {
    hold_through(Fault::Dies).await
}

#[tokio::test]
async fn limits_hold_when_redis_stops() -> anyhow::Result<()> {
    hold_through(Fault::Stops).await
}

#[tokio::test]
async fn limits_hold_when_redis_is_wiped() -> anyhow::Result<()> {
    hold_through(Fault::Forgets).await
}

async fn hold_through(fault: Fault) -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .administered()
        .configured(|config| {
            config.delivery.limits.rate = format!("{RATE}/s");
            config.delivery.limits.connections = CONNECTIONS;
            config.delivery.limits.messages_per_connection = 50;
        })
        .saying_anything();
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let mut events = api.events().await?;
    let mut books = Books::default();
    // The domains spread the mail over the lanes. Looking one up costs more than sending a message.
    let domains = sized(100, MESSAGES);
    let letters = (0..MESSAGES)
        .map(|number| letter(&format!("customer{number}@d{}.gmail.example", number % domains)));
    // Otherwise the first worker takes mail from all lanes, and the second runs out of it early.
    cluster.administer("suspend --tenant acme --for 1h --reason starting").await?;
    submit_all(&api, letters, |answer| books.accepted(answer)).await?;
    // The workers start after the submissions, which a busy machine accepts more slowly than the limit sends.
    cluster.start_workers(2).await?;
    cluster.administer("resume --tenant acme").await?;
    books.read_until_ended(BEFORE, &mut events, TIMEOUT).await?;

    let began = SystemClock.now();
    let end = books.read_until_ended(MESSAGES, &mut events, TIMEOUT);
    tokio::select! {
        ended = end => ended?,
        struck = strike(&mut cluster, fault) => { let never: anyhow::Result<()> = struck; never? }
    }
    let ledger = cluster.ledger()?;
    let mut times: Vec<f64> = ledger
        .iter()
        .map(|entry| entry.time.duration_since(Timestamp::UNIX_EPOCH).as_secs_f64())
        .collect();
    times.sort_by(f64::total_cmp);
    let since = began.duration_since(Timestamp::UNIX_EPOCH).as_secs_f64();
    let arrived = times.iter().filter(|time| (since..since + MEASURED).contains(*time)).count();
    let used = arrived as f64 / MEASURED / RATE;
    println!("{:.0} % of the limit used", used * 100.0);
    let started = times.partition_point(|time| time - times[0] < STARTING);
    check_limit(&times[started..]);
    assert!(used >= sized(USED[0], USED[1]), "{used}");

    let reconciled = books.reconcile(ledger);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert!(reconciled.duplicates.is_empty(), "{:#?}", reconciled.duplicates);
    cluster.finish().await
}

/// Injects the fault into Redis until this future is dropped.
async fn strike(cluster: &mut Cluster, fault: Fault) -> anyhow::Result<()> {
    let seconds = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    match fault {
        Fault::Dies => cluster.stack()?.redis().child().signal(Signal::KILL)?,
        Fault::Stops => {
            cluster.stack()?.redis().child().signal(Signal::STOP)?;
            seconds(14).await;
            cluster.stack()?.redis().child().signal(Signal::CONT)?;
        }
        Fault::Forgets => loop {
            flush_all(&cluster.stack()?.redis().url).await?;
            seconds(1).await;
        },
    }
    std::future::pending().await
}

/// Checks that no window exceeds the rate plus a burst of one second.
fn check_limit(times: &[f64]) {
    let jitter = sized(JITTER[0], JITTER[1]);
    for window in WINDOWS {
        let window = window as f64;
        let allowed = (RATE + RATE * (window + jitter)) * TOLERANCE;
        let mut first = 0;
        for (last, time) in times.iter().enumerate() {
            while time - times[first] > window {
                first += 1;
            }
            let count = last - first + 1;
            assert!(count as f64 <= allowed, "{count} in {window} s, {allowed} allowed");
        }
    }
}
