//! Mail for a very slow provider could fill the window many times. Another tenant's mail to other
//! providers in the lane overtakes it. No waiting mail is lost.

use std::time::Duration;

use api::v1::{CancelRequest, SubmitResponse};
use delivery::config::{RawProvider, RawProviderLimits};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tests::{Api, Books, Setup, letter, submit_all};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::drained::drained;

/// Five windows full.
const SLOW: usize = 500;
const WINDOW: usize = 100;
const OTHERS: usize = 100;
/// Behind the slow provider's mail others would wait for eight minutes.
const TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test]
async fn a_slow_provider_delays_no_other() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").configured(|config| {
        config.nats.lanes = 1;
        config.delivery.window = WINDOW;
        config.delivery.providers = vec![one_message_a_second("slow")];
    });
    let mut cluster = setup.start().await?;
    cluster.stack()?.start_ingest().await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let mut slow = Vec::new();
    let mut others = Books::default();
    let letters = (0..SLOW).map(|number| letter(&format!("customer{number}@slow.example")));
    submit_all(&acme, letters, |answer| slow.push(answer)).await?;
    cluster.stack()?.start_worker("worker-1")?;
    cluster.logged("worker-1", "delivery working").await?;

    let began = Instant::now();
    let letters = (0..OTHERS).map(|number| letter(&other(number)));
    submit_all(&globex, letters, |answer| others.accepted(answer)).await?;
    others.read_until_ended(OTHERS, &mut globex.events().await?, TIMEOUT).await?;
    println!("{OTHERS} messages passed {SLOW} in {:?}", began.elapsed());
    cluster.logged("worker-1", "site is slow, jobs postponed").await?;

    let mut books = Books::default();
    cancel_all(&acme, &slow).await?;
    slow.into_iter().for_each(|answer| books.accepted(answer));
    books.read_until_ended(SLOW, &mut acme.events().await?, TIMEOUT).await?;
    drained(cluster.nats_url()?).await?;
    let (to_slow, to_others) =
        cluster.ledger()?.into_iter().partition(|entry| entry.recipient.ends_with("@slow.example"));
    let reconciled = [books.reconcile(to_slow), others.reconcile(to_others)];
    for reconciled in &reconciled {
        assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
        assert_eq!(reconciled.duplicates.len(), 0);
    }
    let [slow, others] = reconciled.map(|reconciled| reconciled.endings);
    assert_eq!(slow.values().sum::<usize>(), SLOW, "{slow:?}");
    assert_eq!(others, [("EVENT_KIND_DELIVERED", OTHERS)].into());
    cluster.finish().await
}

/// Cancels every job that has not ended.
async fn cancel_all(api: &Api, sent: &[SubmitResponse]) -> anyhow::Result<()> {
    let cancel = |sent: &SubmitResponse| {
        let id = sent.message_id.clone();
        async move { api.messages().cancel(CancelRequest { id, tenant: String::new() }).await }
    };
    let cancelling = stream::iter(sent).map(cancel).buffer_unordered(32);
    cancelling.try_for_each(async |_| Ok(())).await?;
    Ok(())
}

fn one_message_a_second(name: &str) -> RawProvider {
    RawProvider {
        name: name.into(),
        mx: vec![format!(".{name}.example")],
        limits: RawProviderLimits { rate: Some("1/s".into()), ..RawProviderLimits::default() },
        ..RawProvider::default()
    }
}

fn other(number: usize) -> String {
    let provider = ["gmail", "outlook"][number % 2];
    format!("customer{number}@{provider}.example")
}
