//! The nats-server's storage or its disk is full. Ingest refuses mail, and
//! names the cause and the remedy. Accepted mail is delivered once. Work resumes when there is room
//! again.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{Class, SubmitRequest};
use mailsim::ledger::Outcome;
use model::{ByteSize, Clock as _, SystemClock};
use postrider::local::Service;
use tests::{
    Api, Books, Cluster, Disk, Order, PATIENCE, Setup, completions, eventually, flush_all, keyed,
    letter_of, messages, submit_all, submit_stubbornly,
};
use tokio::time::Instant;
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::PROGRAM;
use crate::support::broker;
use crate::support::drained::drained;
use crate::support::under_fire::{balanced, read_stubbornly};
use crate::support::wire::{State, Wire};

const MESSAGES: usize = 700;
const CONNECTIONS: u32 = 6;
/// The storage limit of a nats-server that mail fills, and the size of that mail.
const SMALL_STORE: u64 = 16 << 20;
const NEWSLETTER: usize = 100 << 10;
/// The storage limit of a nats-server that the test fills.
const STORE: u64 = 128 << 20;
/// The size of a disk that the test fills.
const DISK: u64 = 512 << 20;
const ACK_WAIT: Duration = Duration::from_secs(5);
/// Even with jitter, this is twice [`ACK_WAIT`].
const RETRY: &str = "13s";
const RATE: &str = "150/s";
/// Longer than ingest needs to learn the nats-server's state.
const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(6);
/// Longer than a worker takes to renew the completion records of jobs that it cannot settle.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(6);
/// A worker with mail to send sends some within this time, at its [`RATE`].
const QUIET: Duration = Duration::from_secs(10);
/// The timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay of a scheduled message.
const LATER: Duration = Duration::from_secs(3600);

/// The mail for one domain takes all the room that the storage has.
#[tokio::test]
async fn mail_is_refused_only_when_the_storage_is_full() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .storing_at_most(ByteSize(SMALL_STORE))
        .allowing("queue storage nearly full, refusing bulk mail")
        .allowing("queue storage nearly full, refusing mail")
        .configured(|config| {
            config.nats.event_bytes = "2MiB".into();
            config.nats.spread_domains = vec!["gmail.example".into()];
        });
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let refused = loop {
        let to = format!("reader{}@gmail.example", books.accepted_count());
        match api
            .submit(SubmitRequest { class: Class::Bulk.into(), ..letter_of(NEWSLETTER, &to) })
            .await
        {
            Ok(response) => books.accepted(response),
            Err(refused) => break refused,
        }
    };
    refuses(&refused, "QUEUE_FULL", "max_file_store");
    let streams = broker::streams(cluster.nats_url()?).await?;
    let stored: u64 = streams.values().map(|info| info.state.bytes).sum();
    let share = stored as f64 / SMALL_STORE as f64;
    assert!((0.74..0.97).contains(&share), "refused at {share} of the storage");

    cluster.start_workers(1).await?;
    let count = books.accepted_count();
    read_stubbornly(&mut books, count, &api).await?;
    drained(cluster.nats_url()?).await?;
    assert!(balanced(&books, &cluster, count)?.is_empty());
    eventually("there is room again", PATIENCE, async || {
        Ok(api.submit(tests::bulk("ann@gmail.example")).await.ok())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_full_store_loses_nothing() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().storing_at_most(ByteSize(STORE));
    let mut cluster = unhurried(setup).start_with(1).await?;
    let api = cluster.api(0)?;
    let count = messages(MESSAGES);
    let mut books = Books::default();
    submit_up_to(&api, &mut books, count / 2).await?;
    broker::fill(cluster.nats_url()?).await?;
    refuses(&submit_until_refused(&api, &mut books).await?, "QUEUE_FULL", "max_file_store");
    println!("full, {} arrived", cluster.ledger()?.len());

    // No event and no schedule can be stored. The worker sends what it can, and dies before
    // settling it.
    all_active_jobs_arrive(&cluster, &books).await?;
    let redis = cluster.stack()?.redis().url.clone();
    flush_all(&redis).await?;
    completions_are_renewed(&redis).await?;
    cluster.kill("worker-1").await?;
    cluster.stack()?.start_worker("worker-2")?;
    tokio::time::sleep(2 * ACK_WAIT).await;
    refuses(&submit_until_refused(&api, &mut books).await?, "QUEUE_FULL", "max_file_store");

    let server = &mut cluster.stack()?.nats_mut()[0];
    server.set_max_file(ByteSize(4 * STORE));
    // A killed server forgets acknowledgements, and Redis has just lost the completion records that
    // would cover for that.
    server.restart().await?;
    go_on(&cluster, &mut books, count).await?;
    end(cluster, &books, count).await
}

/// Storage fills up in the middle of a batch, before ingest notices. A refused scheduled message
/// may then have been stored.
#[tokio::test]
async fn a_full_store_leaves_schedules_in_doubt() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().storing_at_most(ByteSize(STORE));
    let mut cluster = unhurried(setup).start().await?;
    let monitor = cluster.stack()?.nats()[0].monitor.clone();
    let (_, port) = monitor.rsplit_once(':').context("a port")?;
    let wire = Wire::to(port.parse()?).await?;
    let monitor = format!("http://127.0.0.1:{}", wire.port());
    cluster.start_service(&Service {
        environment: &[("POSTRIDER__NATS__MONITORS", &monitor)],
        ..Service::new("ingest", "ingest")
    })?;
    cluster.logged("ingest", "ingest listening").await?;
    let api = cluster.api(0)?;
    let url = cluster.nats_url()?;
    let later = SystemClock.now().checked_add(LATER)?;
    let letter_for_later = || SubmitRequest {
        send_at: Some(api::timestamp_to_wire(later)),
        ..tests::letter("customer@gmail.example")
    };
    api.submit(letter_for_later()).await?;

    wire.set(State::Cut);
    let refused = eventually("a letter is refused", PATIENCE, async || {
        // Some room may have been made since.
        broker::fill(url).await?;
        Ok(api.submit(letter_for_later()).await.err())
    })
    .await?;
    refuses(&refused, "QUEUE_UNACKNOWLEDGED", "idempotency key");
    broker::make_room(url, u64::from(u32::MAX)).await?;
    cluster.finish().await
}

/// Messages that are due while storage is full, and when; it takes some seconds to fill.
const DUE: usize = 20;
const SCHEDULE_DELAY: Duration = Duration::from_secs(40);

/// The nats-server cannot make them ready then, and does not try again by itself (ingest does).
#[tokio::test]
async fn due_mail_waits_for_a_full_store() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .storing_at_most(ByteSize(STORE / 2))
        .saying_anything();
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let url = cluster.nats_url()?;
    let began = Instant::now();
    let due = SystemClock.now().checked_add(SCHEDULE_DELAY)?;
    let planned = |number| SubmitRequest {
        send_at: Some(api::timestamp_to_wire(due)),
        ..tests::letter(&format!("customer{number}@gmail.example"))
    };
    submit_all(&api, (0..DUE).map(planned), drop).await?;
    broker::fill(url).await?;
    assert!(began.elapsed() < SCHEDULE_DELAY, "it took too long to fill");
    tokio::time::sleep_until(began + SCHEDULE_DELAY + QUIET).await;
    let arrived = cluster.ledger()?.len();
    println!("{arrived} arrived while the store was full");
    assert!(arrived < DUE, "nothing was held up");
    broker::make_room(url, u64::from(u32::MAX)).await?;
    eventually("all arrive", PATIENCE, async || Ok((cluster.ledger()?.len() == DUE).then_some(())))
        .await?;
    cluster.finish().await
}

#[tokio::test]
#[ignore = "needs root: make proof"]
async fn a_full_disk_loses_nothing() -> anyhow::Result<()> {
    anyhow::ensure!(Disk::is_possible(), "mounting a disk needs root");
    let disk = Disk::new(DISK, Order::Any)?;
    let setup = Setup::new(PROGRAM).with_cluster_lanes().storing_in(vec![disk.store()]);
    let mut cluster = unhurried(setup).start_with(1).await?;
    let api = cluster.api(0)?;
    let count = messages(MESSAGES);
    let mut books = Books::default();
    submit_up_to(&api, &mut books, count / 2).await?;
    disk.fill()?;
    println!("full, {} arrived", cluster.ledger()?.len());
    cannot_write(&disk, &api, &mut books).await?;
    println!("{} arrived", cluster.ledger()?.len());

    lists(&api, &["disk_full"]).await?;

    disk.make_room()?;
    // Room alone does not help a server that has failed to write.
    tokio::time::sleep(STATE_CHECK_INTERVAL).await;
    refuses(&submit_until_refused(&api, &mut books).await?, "QUEUE_NOT_WRITABLE", "restart");
    cluster.stack()?.nats_mut()[0].restart().await?;
    go_on(&cluster, &mut books, count).await?;
    lists(&api, &[]).await?;
    eventually("every job is settled", PATIENCE, async || {
        let unsettled = broker::unsettled(cluster.nats_url()?).await?;
        Ok((unsettled == 0).then_some(()))
    })
    .await?;
    end(cluster, &books, count).await
}

/// Waits until the tenant's list of problems has exactly these kinds.
async fn lists(api: &Api, kinds: &[&str]) -> anyhow::Result<()> {
    eventually(&format!("the problems are {kinds:?}"), PATIENCE, async || {
        let problems = api.current_problems().await?;
        Ok(problems.iter().map(|problem| &problem.kind).eq(kinds).then_some(()))
    })
    .await
}

/// A cluster that is still sending when its queue is full.
fn unhurried(setup: Setup) -> Setup {
    setup.saying_anything().configured(|config| {
        config.nats.ack_wait = format!("{}s", ACK_WAIT.as_secs());
        config.delivery.retry_delays = vec![RETRY.into()];
        config.delivery.limits.connections = CONNECTIONS;
        config.delivery.limits.rate = RATE.into();
        // Nothing is postponed, to come back minutes later.
        config.delivery.window = 50_000;
    })
}

/// Waits for all accepted mail that needs no retry. If that exceeds the worker's window, waits
/// until arrivals stop.
async fn all_active_jobs_arrive(cluster: &Cluster, books: &Books) -> anyhow::Result<()> {
    let taken = (0..books.accepted_count()).filter(|number| !is_greylisted(*number)).count();
    let before = arrived(cluster)?;
    let mut known = before;
    let mut since = Instant::now();
    eventually("mail arrives though the queue is full", PATIENCE * 3, async || {
        let arrived = arrived(cluster)?;
        if arrived != known {
            known = arrived;
            since = Instant::now();
        }
        let is_over = arrived > before && since.elapsed() > QUIET;
        Ok((arrived >= taken || is_over).then_some(()))
    })
    .await?;
    println!("{known} arrived of {taken}");
    Ok(())
}

/// Waits until the completion records of unsettled jobs stop reappearing. Their number is unknown,
/// because some jobs arrived before the queue was full.
async fn completions_are_renewed(redis: &str) -> anyhow::Result<()> {
    let mut known = None;
    eventually("completion records are renewed", PATIENCE, async || {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let before = known.replace(completions(redis).await?);
        Ok((before == known).then_some(()))
    })
    .await
}

/// The number of messages in mailboxes.
fn arrived(cluster: &Cluster) -> anyhow::Result<usize> {
    let entries = cluster.ledger()?.into_iter();
    let accepted = entries.filter(|entry| entry.outcome == Outcome::Accepted);
    Ok(accepted.count())
}

/// Waits until a call is refused because the nats-server cannot write. Earlier calls wait for an
/// acknowledgement, or use space that settled jobs have freed.
async fn cannot_write(disk: &Disk, api: &Api, books: &mut Books) -> anyhow::Result<()> {
    eventually("the refusal names the disk", PATIENCE, async || {
        disk.fill()?;
        let next = letter(books.accepted_count());
        match tokio::time::timeout(CALL_TIMEOUT, api.submit(next)).await {
            Ok(Err(refused)) if refused.message().contains("disk") => {
                refuses(&refused, "QUEUE_NOT_WRITABLE", "restart the nats-server");
                return Ok(Some(()));
            }
            Ok(Ok(response)) => books.accepted(response),
            _ => {}
        }
        Ok(None)
    })
    .await
}

/// The rest of a run whose queue has room again.
async fn go_on(cluster: &Cluster, books: &mut Books, count: usize) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    submit_up_to(&api, books, count).await?;
    read_stubbornly(books, count, &api).await
}

async fn end(cluster: Cluster, books: &Books, count: usize) -> anyhow::Result<()> {
    drained(cluster.nats_url()?).await?;
    let duplicates = balanced(books, &cluster, count)?;
    assert!(duplicates.len() <= CONNECTIONS as usize, "{duplicates:#?}");
    cluster.finish().await
}

/// Message `number`, always with the same idempotency key.
fn letter(number: usize) -> SubmitRequest {
    let provider = if is_greylisted(number) { "outlook" } else { "gmail" };
    let to = format!("customer{number}@{provider}.example");
    keyed(&to, &format!("letter/{number}"))
}

/// Whether a message's provider defers it once.
fn is_greylisted(number: usize) -> bool {
    number.is_multiple_of(4)
}

/// Submits the next messages, one after the other, until one is refused.
async fn submit_until_refused(api: &Api, books: &mut Books) -> anyhow::Result<Status> {
    eventually("a letter is refused", PATIENCE, async || {
        loop {
            match api.submit(letter(books.accepted_count())).await {
                Ok(response) => books.accepted(response),
                Err(refused) => return Ok(Some(refused)),
            }
        }
    })
    .await
}

/// Submits the rest of the first `count` messages, and retries after refusals.
async fn submit_up_to(api: &Api, books: &mut Books, count: usize) -> anyhow::Result<()> {
    let letters = (books.accepted_count()..count).map(letter);
    submit_stubbornly(api, letters, |answer| books.accepted(answer.response)).await
}

/// Asserts that the error has this reason, gives a retry delay and names `what`.
fn refuses(refused: &Status, reason: &str, what: &str) {
    let details = refused.get_error_details();
    let told = details.error_info().map(|info| info.reason.as_str());
    assert_eq!(told, Some(reason), "{refused:?}");
    assert!(refused.message().contains(what), "{refused:?}");
    assert!(details.retry_info().is_some(), "{refused:?}");
}
