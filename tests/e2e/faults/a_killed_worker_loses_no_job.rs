//! Busy workers are killed repeatedly. Every job has one outcome, and every delivered message is in
//! its mailbox. A message arrives twice only if its worker died between the final dot and the
//! completion record.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use model::{Clock as _, SystemClock};
use tests::{Books, Duplicate, Setup, letter, messages, moments, sized, submit_all};

use crate::PROGRAM;
use crate::support::drained::drained;

const MESSAGES: usize = 1000;
const WORKERS: usize = 3;
/// The number of providers, and the connections that each allows all workers together.
const PROVIDERS: usize = 5;
const CONNECTIONS: u32 = 15;
/// Longer than a busy machine takes from the provider's reply to the completion record.
const COMPLETION_WRITTEN: SignedDuration = SignedDuration::from_secs(10);
const ACK_WAIT: &str = "5s";
/// With 20 % jitter this is still twice [`ACK_WAIT`]. Otherwise a deferred job and the redelivery
/// of its last attempt could be in progress together.
const RETRY: &str = "13s";
const TIMEOUT: Duration = Duration::from_secs(600);
/// The log message of a worker that temporarily writes no completion records.
const WITHOUT_REDIS: &str = "redis does not respond, continuing without histories";

#[tokio::test]
async fn a_killed_worker_loses_no_job() -> anyhow::Result<()> {
    let count = messages(MESSAGES);
    let kills = sized(2, 3);
    let moments = moments(kills, count);
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.ack_wait = ACK_WAIT.into();
        config.delivery.limits.connections = CONNECTIONS;
        config.delivery.retry_delays = vec![RETRY.into()];
    });
    let mut cluster = setup.administered().start_with(WORKERS).await?;
    // A tenth of the addresses are dead, and all must be tried.
    cluster.administer("guard set --action off").await?;
    let api = cluster.api(0)?;
    let mut events = api.events().await?;
    let mut books = Books::default();
    let mut accepted = Vec::new();
    let mut killed = Vec::new();
    let letters = (0..count).map(|number| letter(&recipient(number)));
    let submit = submit_all(&api, letters, |answer| accepted.push(answer));
    let follow = async {
        for (number, moment) in moments.into_iter().enumerate() {
            books.read_until_ended(moment, &mut events, TIMEOUT).await?;
            // The oldest worker dies and is replaced, so three run at any time.
            cluster.kill(&format!("worker-{}", number + 1)).await?;
            killed.push(SystemClock.now());
            let next = format!("worker-{}", WORKERS + number + 1);
            cluster.stack()?.start_worker(&next)?;
        }
        books.read_until_ended(count, &mut events, TIMEOUT).await
    };
    tokio::try_join!(submit, follow)?;
    for answer in accepted {
        books.accepted(answer);
    }
    drained(cluster.nats_url()?).await?;

    let reconciled = books.reconcile(cluster.ledger()?);
    println!("{:?}, {} duplicates", reconciled.endings, reconciled.duplicates.len());
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    let cut = kills * PROVIDERS * CONNECTIONS as usize;
    assert!(reconciled.duplicates.len() <= cut, "{:#?}", reconciled.duplicates);
    let went_without_redis = (1..=kills).any(|dead| {
        let log = cluster.log(&format!("worker-{dead}"));
        log.is_ok_and(|log| log.contains(WITHOUT_REDIS))
    });
    for duplicate in &reconciled.duplicates {
        assert!(
            is_excusable(duplicate, &killed, went_without_redis),
            "killed at {killed:?}: {duplicate:?}"
        );
    }
    assert_eq!(
        reconciled.endings,
        [("EVENT_KIND_BOUNCED", count / 10), ("EVENT_KIND_DELIVERED", count - count / 10)].into()
    );
    cluster.finish().await
}

/// Whether each copy but the last was past its final dot, and perhaps not yet recorded, when a
/// worker died. Its session must have carried nothing after it, unless the worker ran without
/// completion records because Redis was slow.
fn is_excusable(duplicate: &Duplicate, killed: &[Timestamp], went_without_redis: bool) -> bool {
    let is_cut = |taken: &Timestamp| {
        let mut since = killed.iter().map(|killed| killed.duration_since(*taken));
        since.any(|since| since.abs() < COMPLETION_WRITTEN)
    };
    let cut = duplicate.taken_at.split_last();
    (duplicate.follows_cuts() || went_without_redis)
        && cut.is_some_and(|(_, cut)| cut.iter().all(is_cut))
}

/// Every stretch of a hundred messages goes to all providers, each with its share.
fn recipient(number: usize) -> String {
    // 37 has no factor in common with 100.
    let provider = match number * 37 % 100 {
        0..45 => "gmail",
        45..60 => "yahoo",
        60..75 => "outlook",
        75..80 => "slow",
        80..90 => "rejects",
        _ => "down",
    };
    format!("customer{number}@{provider}.example")
}
