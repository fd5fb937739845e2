//! A source that does not work, or does not fit, is skipped. Its mail waits for the pool's other sources, for the
//! fallback or for a change, and never leaves from elsewhere.

use api::v1::{EventKind, SubmitRequest};
use jiff::SignedDuration;
use model::{Clock as _, SystemClock};
use tests::{PATIENCE, Setup, bulk, eventually, first_attempts, letter};

use crate::PROGRAM;

const DOWN: &str = "source does not work, skipping it";

#[tokio::test]
async fn mail_uses_the_sources_that_work() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().allowing(DOWN).start_with(0).await?;
    for command in [
        "source set missing --address 192.0.2.1",
        "source set closed --proxy 127.0.0.1:1",
        "source set six --address ::1",
        "source set good --address 127.0.9.1",
        "pool set default missing=1000 closed=1000 six=1000 good",
        "pool set late closed --fallback good --fallback-after 3s",
        "pool add-rule late --class bulk",
    ] {
        cluster.administer(command).await?;
    }
    let workers = ["worker-1", "worker-2"];
    workers.iter().try_for_each(|worker| cluster.stack()?.start_worker(worker))?;
    cluster.shared_out(&workers, PATIENCE).await?;
    let submitted = SystemClock.now();
    let mail = vec![letter("ann@gmail.example"), bulk("late@gmail.example")];
    let first = first_attempts(&cluster.api(0)?, mail, PATIENCE).await?;
    assert!(first.values().all(|event| event.kind() == EventKind::Delivered), "{first:?}");
    for entry in cluster.ledger()? {
        assert_eq!(entry.client.to_string(), "127.0.9.1");
        let waited = entry.time.duration_since(submitted);
        assert!(
            entry.recipient.starts_with("ann") || waited >= SignedDuration::from_secs(3),
            "{waited}"
        );
    }
    // Only one worker had mail for it.
    for worker in workers {
        cluster.logged(worker, "the proxy 127.0.0.1:1 is not reachable").await?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn mail_waits_while_its_pool_is_down() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().allowing(DOWN).start_with(0).await?;
    cluster.administer("source set missing --address 192.0.2.1").await?;
    cluster.administer("source set good --address 127.0.9.1").await?;
    cluster.administer("pool add-rule missing --sender-domain acme.example").await?;
    let api = cluster.api(0)?;
    // The rule matches the domain in From, whatever the envelope has.
    let with_lifetime = |to, lifetime_seconds| SubmitRequest {
        sender: "<>".to_owned(),
        lifetime_seconds,
        ..letter(to)
    };
    let waiting = api.submit(with_lifetime("ann@gmail.example", 0)).await?;
    cluster.stack()?.start_worker("worker")?;
    eventually("top names the source", PATIENCE, async || {
        let top = cluster.administer("top").await?;
        Ok(top.contains("missing: 192.0.2.1 is not an address").then_some(()))
    })
    .await?;
    let brief = api.submit(with_lifetime("bob@gmail.example", 2)).await?;
    api.has_event(&brief.message_id, EventKind::Expired).await?;
    assert_eq!(cluster.ledger()?, []);

    cluster.administer("pool add-rule good --sender-domain acme.example").await?;
    api.has_event(&waiting.message_id, EventKind::Delivered).await?;
    let clients: Vec<_> = cluster.ledger()?.iter().map(|entry| entry.client.to_string()).collect();
    assert_eq!(clients, ["127.0.9.1"]);
    cluster.finish().await
}
