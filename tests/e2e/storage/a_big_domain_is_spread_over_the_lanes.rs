//! The mail for a domain in `nats.spread_domains` uses all lanes (ADR 3). Changing that setting loses no mail.

use api::v1::{EventKind, SubmitRequest};
use jiff::SignedDuration;
use model::{Clock as _, SystemClock};
use postrider::local::Service;
use tests::{Books, PATIENCE, Setup, bulk, letter, submit_all};

use crate::PROGRAM;
use crate::support::drained::{drained, jobs};

const FEW: usize = 40;
/// Far beyond the end of this test.
const FAR_AHEAD: SignedDuration = SignedDuration::from_hours(1);

#[tokio::test]
async fn every_worker_has_some_of_its_mail() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.lanes = 2;
        config.nats.spread_domains = vec!["gmail.example".into()];
    });
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let recipient = |number| format!("customer{number}@gmail.example");
    let urgent = (0..FEW).map(|number| letter(&recipient(number)));
    let campaign = (FEW..2 * FEW).map(|number| bulk(&recipient(number)));
    submit_all(&api, urgent.chain(campaign), |answer| books.accepted(answer)).await?;
    let waiting = jobs(cluster.nats_url()?).await?;
    assert_eq!(waiting.values().sum::<u64>() as usize, 2 * FEW);
    let streams: Vec<&str> = waiting.keys().map(String::as_str).collect();
    assert_eq!(streams, ["B-h0", "B-h1", "T-h0", "T-h1"], "{waiting:?}");

    let workers = ["worker-1", "worker-2"];
    for worker in workers {
        cluster.stack()?.start_worker(worker)?;
    }
    cluster.shared_out(&workers, PATIENCE).await?;
    books.read_until_ended(2 * FEW, &mut api.events().await?, PATIENCE).await?;
    drained(cluster.nats_url()?).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    let expected = [("EVENT_KIND_DELIVERED", 2 * FEW)];
    assert_eq!(reconciled.endings, expected.into());
    cluster.finish().await
}

#[tokio::test]
async fn its_deferred_mail_is_found_in_every_lane() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.lanes = 2;
        config.nats.spread_domains = vec!["gmail.example".into()];
        config.delivery.retry_delays = vec!["1h".into()];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let mut sent = Vec::new();
    let letters = (0..FEW).map(|number| letter(&format!("defer+{number}@gmail.example")));
    submit_all(&api, letters, |answer| sent.push(answer)).await?;
    for sent in &sent {
        api.has_event(&sent.message_id, EventKind::Deferred).await?;
    }
    let waiting = jobs(cluster.nats_url()?).await?;
    let streams: Vec<&str> = waiting.keys().map(String::as_str).collect();
    assert_eq!(streams, ["DT-h0", "DT-h1"], "{waiting:?}");

    for sent in sent {
        api.cancel_new(&sent.message_id).await?;
        books.accepted(sent);
    }
    books.read_until_ended(FEW, &mut api.events().await?, PATIENCE).await?;
    drained(cluster.nats_url()?).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(reconciled.endings, [("EVENT_KIND_CANCELLED", FEW)].into());
    cluster.finish().await
}

/// Deferred mail is delivered, and scheduled mail is cancelled at once, although both are in the
/// domain's previous lane.
#[tokio::test]
async fn spreading_a_domain_keeps_its_queued_mail() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .configured(|config| config.delivery.retry_delays = vec!["15s".into()]);
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut sent = Vec::new();
    let letters = (0..FEW).map(|number| letter(&format!("greylist+{number}@gmail.example")));
    submit_all(&api, letters, |answer| sent.push(answer)).await?;
    for sent in &sent {
        api.has_event(&sent.message_id, EventKind::Deferred).await?;
    }
    let planned = api.submit(far_ahead("ann@gmail.example")?).await?;
    let waiting = jobs(cluster.nats_url()?).await?;
    assert_eq!(waiting.len(), 1, "{waiting:?}");

    for service in ["worker-1", "ingest"] {
        cluster.take(service)?.stop(PATIENCE).await?;
    }
    cluster.reconfigure(|config| {
        config.nats.spread_domains = vec!["gmail.example".into()];
    })?;
    cluster.start_service(&Service::new("ingest-again", "ingest"))?;
    cluster.logged("ingest-again", "ingest listening").await?;
    cluster.stack()?.start_worker("worker-2")?;
    cluster.shared_out(&["worker-2"], PATIENCE).await?;

    let api = cluster.api(0)?;
    let mut books = Books::default();
    api.cancel_new(&planned.message_id).await?;
    api.has_event(&planned.message_id, EventKind::Cancelled).await?;
    sent.push(planned);
    sent.into_iter().for_each(|sent| books.accepted(sent));
    books.read_until_ended(FEW + 1, &mut api.events().await?, PATIENCE).await?;
    drained(cluster.nats_url()?).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    let expected = [("EVENT_KIND_CANCELLED", 1), ("EVENT_KIND_DELIVERED", FEW)];
    assert_eq!(reconciled.endings, expected.into());
    cluster.finish().await
}

fn far_ahead(to: &str) -> anyhow::Result<SubmitRequest> {
    let send_at = SystemClock.now().checked_add(FAR_AHEAD)?;
    Ok(SubmitRequest { send_at: Some(api::timestamp_to_wire(send_at)), ..letter(to) })
}
