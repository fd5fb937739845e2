//! A problem with one job on a connection does not delay other jobs.

use std::time::Duration;

use anyhow::ensure;
use api::v1::EventKind;
use mailsim::config::Tls;
use mailsim::ledger::Entry;
use rustix::process::Signal;
use tests::{PATIENCE, Setup, eventually, letter, odd_provider};

use crate::PROGRAM;
use crate::support::broker;

/// Deferrals on one connection. If the session waited for each to be stored, it would stop after
/// the first.
const DEFERRED: usize = 30;
/// Longer than the queue is paused, so job leases stay valid.
const ACK_WAIT: &str = "3min";

/// The queue is paused and stores no deferral. The session continues with the other jobs in
/// progress.
#[tokio::test]
async fn a_deferral_is_stored_during_its_session() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).saying_anything().configured(|config| {
        config.nats.ack_wait = ACK_WAIT.into();
        config.delivery.limits.connections = 1;
        config.delivery.retry_delays = vec!["1h".into()];
    });
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    // The first one keeps the connection until the others are in progress.
    let to = |number| match number {
        0 => "slow@gmail.example".to_owned(),
        _ => format!("defer+{number}@gmail.example"),
    };
    for number in 0..=DEFERRED {
        api.submit(letter(&to(number))).await?;
    }
    let url = cluster.nats_url()?.to_owned();
    eventually("all are in progress", PATIENCE, async || {
        Ok((broker::undelivered(&url, &["T-"]).await? == 0).then_some(()))
    })
    .await?;
    cluster.stack()?.nats()[0].child().signal(Signal::STOP)?;
    let deferred = || -> anyhow::Result<usize> {
        let ledger = cluster.ledger()?.into_iter();
        let deferred = ledger.filter(|entry| entry.recipient.starts_with("defer"));
        Ok(deferred.count())
    };
    let before = deferred()?;
    ensure!(before < DEFERRED, "all were deferred before");
    eventually("all are deferred", PATIENCE, async || Ok((deferred()? == DEFERRED).then_some(())))
        .await?;
    cluster.stack()?.nats()[0].child().signal(Signal::CONT)?;
    cluster.finish().await
}

/// Further messages to the provider of a message whose final dot is never answered.
const OTHERS: usize = 20;
/// Far less than the ten-minute timeout for that reply.
const TIME_LIMIT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn a_silent_final_dot_delays_no_other_mail() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| config.delivery.limits.connections = 2);
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let hanging = letter("hang@gmail.example");
    let others = (0..OTHERS).map(|number| letter(&format!("other{number}@gmail.example")));
    let all: Vec<_> = [hanging].into_iter().chain(others).collect();
    let submitting = all.into_iter().map(|letter| api.submit(letter));
    futures_util::future::try_join_all(submitting).await?;
    eventually("all others have their mail", TIME_LIMIT, async || {
        let ledger = cluster.ledger()?.into_iter();
        let others = ledger.filter(|entry| entry.recipient.starts_with("other"));
        Ok((others.count() == OTHERS).then_some(()))
    })
    .await?;
    // A single later message is not delayed either.
    api.submit(letter("late@gmail.example")).await?;
    eventually("the last has it", TIME_LIMIT, async || {
        let came = |entry: Entry| entry.recipient.starts_with("late");
        Ok(cluster.ledger()?.into_iter().any(came).then_some(()))
    })
    .await?;
    // It would wait for the answer, too.
    cluster.take("worker-1")?.kill().await?;
    cluster.finish().await
}

const MESSAGES: usize = 40;
/// How many positions late a message may arrive, at five messages per second.
const BEHIND: usize = 8;

/// The server closes each connection at its second message, which must be first on the next
/// connection.
#[tokio::test]
async fn a_job_that_is_put_back_is_next() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.limits.connections = 1;
        config.delivery.limits.rate = "5/s".into();
        config.mailsim.providers =
            vec![odd_provider("single", Tls::Off, "mail each 2: close 421 4.3.2 one is enough")];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    // Jobs that wait for the first DNS answer reach the site in any order.
    let first = api.submit(letter("m0@single.example")).await?;
    api.has_event(&first.message_id, EventKind::Delivered).await?;
    for number in 1..MESSAGES {
        api.submit(letter(&format!("m{number}@single.example"))).await?;
    }
    let order = eventually("all have come", PATIENCE, async || {
        let ledger = cluster.ledger()?;
        let order = ledger.into_iter().map(|entry| entry.recipient);
        let order: Vec<String> = order.collect();
        Ok((order.len() == MESSAGES).then_some(order))
    })
    .await?;
    let number = |recipient: &String| -> anyhow::Result<usize> {
        let name = recipient.split('@').next().unwrap_or_default();
        Ok(name.trim_start_matches('m').parse()?)
    };
    let mut late = 0;
    for (place, recipient) in order.iter().enumerate() {
        late += usize::from(place > number(recipient)? + BEHIND);
    }
    // One may be refused as the first of its connection, and is deferred.
    assert!(late <= 1, "{order:?}");
    cluster.finish().await
}
