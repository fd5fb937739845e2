//! A scheduled message is not sent early. A cancelled message is never sent.

use anyhow::Context as _;
use api::v1::{CancelResponse, EventKind, SubmitRequest};
use jiff::{SignedDuration, Timestamp};
use model::{Clock as _, SystemClock};
use tests::{Books, Cluster, PATIENCE, Setup, eventually, flush_all, letter};
use tonic::Code;

use crate::PROGRAM;
use crate::support::drained::drained;

/// Long enough for a busy machine to do everything that comes before it.
const AHEAD: SignedDuration = SignedDuration::from_secs(15);
/// Far beyond the end of this test.
const FAR_AHEAD: SignedDuration = SignedDuration::from_hours(1);
const SCHEDULED: usize = 50;

#[tokio::test]
async fn scheduled_mail_is_sent_on_time() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let send_at = after(AHEAD)?;
    let mut books = Books::default();
    books.accepted(api.submit(scheduled("ann@gmail.example", send_at)).await?);
    books.accepted(api.submit(letter("bob@gmail.example")).await?);
    books.read_until_ended(2, &mut api.events().await?, PATIENCE).await?;
    let ledger = cluster.ledger()?;
    let [bob, ann] = &ledger[..] else {
        panic!("not two copies: {ledger:?}");
    };
    assert_eq!(bob.recipient, "bob@gmail.example");
    assert!(bob.time < send_at, "{bob:?} waited for another's time");
    assert!(ann.time >= send_at, "{ann:?} came before {send_at}");
    let reconciled = books.reconcile(ledger);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    cluster.finish().await
}

#[tokio::test]
async fn a_time_more_than_30_days_ahead_is_refused() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let api = cluster.api(0)?;
    let day = SignedDuration::from_hours(24);
    let request = |days| anyhow::Ok(scheduled("ann@gmail.example", after(day * days)?));
    api.submit(request(29)?).await?;
    let refused = api.submit(request(31)?).await;
    let refused = refused.err().context("31 days ahead was accepted")?;
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
    assert!(refused.message().contains("send_at: "), "{refused:?}");
    cluster.finish().await
}

#[tokio::test]
async fn scheduled_mail_is_cancelled_at_once() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let send_at = after(FAR_AHEAD)?;
    let mut books = Books::default();
    for number in 0..SCHEDULED {
        let recipient = format!("customer{number}@gmail.example");
        let sent = api.submit(scheduled(&recipient, send_at)).await?;
        let job = sent.recipients[0].job_id.clone();
        let answer = api.cancel_new(&sent.message_id).await?;
        assert_eq!(answer.cancelling_job_ids, [job]);
        books.accepted(sent);
    }
    books.read_until_ended(SCHEDULED, &mut api.events().await?, PATIENCE).await?;
    assert_cancelled(&cluster, &books, SCHEDULED).await?;
    cluster.finish().await
}

#[tokio::test]
async fn deferred_mail_is_cancelled_at_once() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).configured(|config| config.delivery.retry_delays = vec!["1h".into()]);
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let sent = api.submit(letter("defer@gmail.example")).await?;
    api.has_event(&sent.message_id, EventKind::Deferred).await?;
    let job = sent.recipients[0].job_id.clone();
    books.accepted(sent);
    assert_eq!(api.cancel(&job).await?.cancelling_job_ids, [job]);
    books.read_until_ended(1, &mut api.events().await?, PATIENCE).await?;
    assert_cancelled(&cluster, &books, 1).await?;
    cluster.finish().await
}

#[tokio::test]
async fn mail_is_cancelled_without_redis() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let send_at = after(AHEAD)?;
    let known = api.submit(scheduled("ann@gmail.example", send_at)).await?;
    let by_job = api.submit(scheduled("bob@gmail.example", send_at)).await?;
    for sent in [&known, &by_job] {
        api.has_event(&sent.message_id, EventKind::Accepted).await?;
    }
    flush_all(&cluster.stack()?.redis().url).await?;
    for id in [&known.message_id, &by_job.recipients[0].job_id] {
        let refused = api.cancel(id).await.err().context("Redis did not forget")?;
        assert_eq!(refused.code(), Code::NotFound);
        assert!(refused.message().contains("will not be sent"), "{refused:?}");
    }
    books.accepted(known);
    books.accepted(by_job);
    books.read_until_ended(2, &mut api.events().await?, PATIENCE).await?;
    assert_cancelled(&cluster, &books, 2).await?;
    cluster.finish().await
}

#[tokio::test]
async fn ended_mail_is_not_cancelled() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let sent = api.submit(letter("ann@gmail.example")).await?;
    api.has_event(&sent.message_id, EventKind::Delivered).await?;
    let answer = api.cancel(&sent.message_id).await?;
    let ended = CancelResponse {
        cancelling_job_ids: vec![],
        ended_job_ids: vec![sent.recipients[0].job_id.clone()],
    };
    assert_eq!(answer, ended);
    cluster.finish().await
}

#[tokio::test]
async fn another_tenant_cancels_nothing() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).tenant("globex").start_with(1).await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let send_at = after(AHEAD)?;
    let sent = acme.submit(scheduled("ann@gmail.example", send_at)).await?;
    eventually("its own tenant finds it", PATIENCE, async || {
        Ok(acme.get(&sent.message_id).await.ok())
    })
    .await?;
    for id in [&sent.message_id, &sent.recipients[0].job_id] {
        let refused = globex.cancel(id).await.err().map(|status| status.code());
        assert_eq!(refused, Some(Code::NotFound), "{id}");
    }
    let mut books = Books::default();
    books.accepted(sent);
    books.read_until_ended(1, &mut acme.events().await?, PATIENCE).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(reconciled.endings, [("EVENT_KIND_DELIVERED", 1)].into());
    cluster.finish().await
}

/// Asserts that all jobs were cancelled, the queue is empty, and nothing was delivered.
async fn assert_cancelled(cluster: &Cluster, books: &Books, count: usize) -> anyhow::Result<()> {
    drained(cluster.nats_url()?).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(reconciled.endings, [("EVENT_KIND_CANCELLED", count)].into());
    Ok(())
}

fn scheduled(to: &str, send_at: Timestamp) -> SubmitRequest {
    SubmitRequest { send_at: Some(api::timestamp_to_wire(send_at)), ..letter(to) }
}

fn after(pause: SignedDuration) -> anyhow::Result<Timestamp> {
    Ok(SystemClock.now().checked_add(pause)?)
}
