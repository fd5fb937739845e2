//! On SIGTERM a worker finishes or releases its jobs in progress, and exits promptly.

use std::os::unix::process::ExitStatusExt as _;

use anyhow::Context as _;
use tests::{Books, PATIENCE, Setup, eventually, letter, provider, submit_all};

use crate::PROGRAM;

const MESSAGES: usize = 400;

#[tokio::test]
async fn sigterm_drains_without_duplicates() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        let mut unhurried = provider("gmail");
        unhurried.latency = "5ms".into();
        config.mailsim.providers = vec![unhurried];
        config.delivery.limits.connections = 4;
    });
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut events = api.events().await?;
    let mut books = Books::default();
    let requests = (0..MESSAGES).map(|number| letter(&format!("customer{number}@gmail.example")));
    submit_all(&api, requests, |answer| books.accepted(answer)).await?;
    books.read_until_ended(MESSAGES / 10, &mut events, PATIENCE).await?;

    let status = cluster.take("worker-1")?.stop(PATIENCE).await?;
    assert_eq!(status.code(), Some(0), "{status}");
    let arrived = cluster.ledger()?.len();
    assert!(arrived < MESSAGES, "everything was sent before the worker was asked to end");

    cluster.stack()?.start_worker("worker-2")?;
    books.read_until_ended(MESSAGES, &mut events, PATIENCE).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert!(reconciled.duplicates.is_empty(), "{:#?}", reconciled.duplicates);
    let delivered = reconciled.endings.get("EVENT_KIND_DELIVERED");
    assert_eq!(*delivered.context("nothing was delivered")?, MESSAGES);
    cluster.finish().await
}

/// The worker cannot release its jobs in progress. The queue redelivers them later.
#[tokio::test]
async fn a_worker_exits_while_the_queue_is_down() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().saying_anything();
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let requests = (0..MESSAGES).map(|number| letter(&format!("customer{number}@gmail.example")));
    submit_all(&api, requests, drop).await?;
    cluster.stack()?.nats_mut()[0].end().await?;
    cluster.logged("worker-1", "event: disconnected").await?;

    let status = cluster.take("worker-1")?.stop(PATIENCE * 2).await?;
    assert_eq!(status.signal(), None, "{status}");
    cluster.stack()?.nats_mut()[0].start_again().await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_message_past_its_final_dot_is_waited_for() -> anyhow::Result<()> {
    // Longer than a drain waits for a message before its final dot.
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .configured(|config| config.mailsim.slow = "4s".into());
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    books.accepted(api.submit(letter("slow@gmail.example")).await?);
    // The provider writes its ledger before it answers.
    eventually("the message is past its final dot", PATIENCE, async || {
        Ok((!cluster.ledger()?.is_empty()).then_some(()))
    })
    .await?;

    let status = cluster.take("worker-1")?.stop(PATIENCE).await?;
    assert_eq!(status.code(), Some(0), "{status}");
    cluster.stack()?.start_worker("worker-2")?;
    cluster.logged("worker-2", "delivery working").await?;
    books.read_until_ended(1, &mut api.events().await?, PATIENCE).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert!(reconciled.duplicates.is_empty(), "{:#?}", reconciled.duplicates);
    cluster.finish().await
}
