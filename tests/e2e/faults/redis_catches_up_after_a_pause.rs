//! Redis is paused while a message is accepted and sent. After Redis resumes, every process can see
//! both facts, even if the original processes have ended.

use postrider::local::Child;
use rustix::process::Signal;
use tests::{Cluster, PATIENCE, Setup, eventually, keyed};

use crate::PROGRAM;
use crate::support::drained::drained;

const KEY: &str = "receipt/order-4711";
const RECIPIENT: &str = "ann@gmail.example";

#[tokio::test]
async fn redis_catches_up_after_a_pause() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).saying_anything().start_with(1).await?;
    let api = cluster.api(0)?;
    redis(&mut cluster)?.signal(Signal::STOP)?;
    api.submit(keyed(RECIPIENT, KEY)).await?;
    drained(cluster.nats_url()?).await?;
    redis(&mut cluster)?.signal(Signal::CONT)?;

    // The worker's in-memory records end with it.
    let worker = cluster.take("worker-1")?;
    assert!(worker.stop(PATIENCE).await?.success());
    cluster.stack()?.start_worker("worker-2")?;
    cluster.logged("worker-2", "delivery working").await?;
    eventually("the call is known", PATIENCE, async || {
        let again = api.submit(keyed(RECIPIENT, KEY)).await?;
        Ok(again.replayed.then_some(()))
    })
    .await?;
    drained(cluster.nats_url()?).await?;
    assert_eq!(cluster.ledger()?.len(), 1, "{:?}", cluster.ledger()?);
    cluster.finish().await
}

fn redis(cluster: &mut Cluster) -> anyhow::Result<&Child> {
    Ok(cluster.stack()?.redis().child())
}
