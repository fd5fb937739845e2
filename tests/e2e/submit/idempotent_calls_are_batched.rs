//! Jobs of calls with idempotency keys are batched like other jobs. If a call is repeated after
//! Redis lost its data, the worker that sent the jobs recognises them.

use anyhow::Context as _;
use api::v1::SubmitBatchRequest;
use api::v1::submit_result::Outcome;
use tests::{Books, Cluster, PATIENCE, Setup, flush_all, keyed};

use crate::PROGRAM;
use crate::support::broker;
use crate::support::drained::drained;

const MESSAGES: usize = 200;

#[tokio::test]
async fn idempotent_calls_are_batched_and_sent_once() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(0).await?;
    let url = cluster.nats_url()?.to_owned();
    let mut books = Books::default();
    submit(&cluster, 0..MESSAGES, &mut books).await?;
    let messages = broker::messages(&url, &["T-"]).await? as usize;
    assert!(messages < MESSAGES / 2, "{messages} messages for {MESSAGES} jobs");

    cluster.stack()?.start_worker("worker-1")?;
    let mut events = cluster.api(0)?.events().await?;
    books.read_until_ended(MESSAGES, &mut events, PATIENCE).await?;
    // Half of the calls are repeated, and only the worker remembers them.
    flush_all(&cluster.stack()?.redis().url).await?;
    submit(&cluster, MESSAGES / 2..MESSAGES * 3 / 2, &mut books).await?;
    books.read_until_ended(MESSAGES * 3 / 2, &mut events, PATIENCE).await?;
    drained(&url).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(reconciled.duplicates.len(), 0);
    cluster.finish().await
}

async fn submit(
    cluster: &Cluster,
    numbers: std::ops::Range<usize>,
    books: &mut Books,
) -> anyhow::Result<()> {
    let message = |number| {
        let to = format!("customer{number}@gmail.example");
        keyed(&to, &format!("key-{number}"))
    };
    let request = SubmitBatchRequest { messages: numbers.map(message).collect() };
    let answered = cluster.api(0)?.submission().submit_batch(request).await;
    for result in answered.context("submit a batch")?.into_inner().results {
        match result.outcome {
            Some(Outcome::Accepted(accepted)) => books.accepted(accepted),
            other => anyhow::bail!("not accepted: {other:?}"),
        }
    }
    Ok(())
}
