//! One tenant has queued a campaign. Another tenant then submits a few messages with the same
//! class, lane and domain. These do not wait for the campaign.

use tests::{Books, PATIENCE, Setup, bulk, messages, submit_all};

use crate::PROGRAM;
use crate::support::drained::jobs;

const CAMPAIGN: usize = 2000;
const FEW: usize = 20;
/// About 500 jobs are in the lane, and as many come from the overflow lane meanwhile.
const IN_FRONT: usize = 1500;

#[tokio::test]
async fn other_mail_overtakes_a_queued_campaign() -> anyhow::Result<()> {
    let campaign = messages(CAMPAIGN);
    let setup = Setup::new(PROGRAM).tenant("globex").configured(|config| config.nats.lanes = 1);
    let mut cluster = setup.start_with(0).await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let mut few = Books::default();
    let letters = (0..campaign).map(|number| bulk(&format!("customer{number}@gmail.example")));
    submit_all(&acme, letters, drop).await?;
    let letters = (0..FEW).map(|number| bulk(&format!("friend{number}@gmail.example")));
    submit_all(&globex, letters, |answer| few.accepted(answer)).await?;
    let waiting = jobs(cluster.nats_url()?).await?;
    println!("waiting: {waiting:?}");
    assert_eq!(waiting.values().sum::<u64>() as usize, campaign + FEW);
    assert!(waiting["B-h0"] as usize <= IN_FRONT, "{waiting:?}");

    cluster.stack()?.start_worker("worker-1")?;
    few.read_until_ended(FEW, &mut globex.events().await?, PATIENCE).await?;
    let ledger = cluster.ledger()?;
    let last = ledger.iter().rposition(|entry| entry.recipient.starts_with("friend"));
    println!("the last of the few came as number {last:?}");
    assert!(last.is_some_and(|last| last < IN_FRONT), "{last:?}");
    // The rest of the campaign shows nothing more.
    cluster.take("worker-1")?.kill().await?;
    cluster.finish().await
}
