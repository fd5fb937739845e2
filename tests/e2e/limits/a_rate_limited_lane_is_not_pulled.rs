//! While a big provider is at its rate limit, workers stop pulling its own lanes (ADR 3). They
//! postpone nothing, and other mail does not wait.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::SubmitRequest;
use serde_json::Value;
use tests::{
    Books, PATIENCE, Setup, bulk, eventually, letter, limited, own_lanes, provider, sized,
    submit_all,
};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

const FEW: usize = 40;
/// In seconds: half of the time that these messages take at two per second.
const LIFETIME: u32 = 10;
/// Messages per second that a slow provider takes.
const RATE: u32 = 40;
/// Enough messages to make the provider count as slow.
const MANY: usize = 2000;
/// Enough lanes that the tenant stays within its share of each, so nothing overflows (ADR 11).
const LANES: u32 = 5;
/// When this many are sent, after seven seconds, the site counts as slow and most jobs are not
/// pulled yet.
const SENT_UNTIL_SLOW: usize = 7 * RATE as usize;
/// The campaign's time limit, as a multiple of its time at the provider's rate: on a busy machine,
/// and in `make proof`.
const MAX_TIME_RATIO: [f64; 2] = [3.0, 1.3];
/// The worker's window. Each stream gets a few hundred jobs of it, and more while there is another
/// worker.
const WINDOW: usize = 4000;
/// The maximum number of jobs in progress from the provider's lanes, with some in transit. With
/// leftovers from the two earlier moves there would be over a thousand.
const MAX_ACTIVE_JOBS: usize = 700;
/// Longer than it takes to fill a window and find its site slow: a job must wait five seconds,
/// which is checked every second.
const NOTICED: Duration = Duration::from_secs(9);

#[tokio::test]
async fn a_limited_lane_postpones_and_blocks_nothing() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().tenant("globex").configured(|config| {
        config.nats.lanes = 1;
        config.nats.own_lanes = vec![own_lanes("limited", &["limited.example"], LANES)];
        config.delivery.window = 3 * MANY;
        config.delivery.providers = vec![limited("limited", RATE)];
        config.mailsim.providers = vec![provider("limited"), provider("gmail")];
    });
    let mut cluster = setup.start_with(0).await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let mut many = Books::default();
    let mut few = Books::default();
    let campaign = (0..MANY).map(|number| bulk(&format!("customer{number}@limited.example")));
    submit_all(&acme, campaign, |answer| many.accepted(answer)).await?;
    let began = Instant::now();
    cluster.stack()?.start_worker("worker-1")?;
    eventually("the campaign is slow", PATIENCE, async || {
        Ok((cluster.ledger()?.len() > SENT_UNTIL_SLOW).then_some(()))
    })
    .await?;

    let asked = Instant::now();
    let letters = (0..FEW).map(|number| bulk(&format!("friend{number}@gmail.example")));
    submit_all(&globex, letters, |answer| few.accepted(answer)).await?;
    few.read_until_ended(FEW, &mut globex.events().await?, PATIENCE).await?;
    let sent = cluster.ledger()?.len() - FEW;
    println!("{FEW} took {:?}, {sent} of {MANY} are sent", asked.elapsed());
    assert!(sent < MANY, "the few waited for the many");

    many.read_until_ended(MANY, &mut acme.events().await?, PATIENCE).await?;
    let took = began.elapsed().as_secs_f64();
    let ideal = MANY as f64 / f64::from(RATE);
    println!("{MANY} took {took:.1} s, at {RATE} a second {ideal:.1} s");
    let at_most = ideal * sized(MAX_TIME_RATIO[0], MAX_TIME_RATIO[1]);
    assert!(took < at_most, "{took:.1} s against {ideal:.1}");
    for (name, info) in broker::streams(cluster.nats_url()?).await? {
        let scheduled = info.state.last_sequence;
        assert!(!name.starts_with('D') || scheduled == 0, "{name}: {scheduled}");
    }
    let (to_few, to_many) =
        cluster.ledger()?.into_iter().partition(|entry| entry.recipient.starts_with("friend"));
    for reconciled in [few.reconcile(to_few), many.reconcile(to_many)] {
        assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
        assert_eq!(reconciled.duplicates.len(), 0);
    }
    cluster.finish().await
}

/// A job that expires while it waits in a worker is not sent.
#[tokio::test]
async fn jobs_are_not_sent_past_their_lifetime() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.own_lanes = vec![own_lanes("limited", &["limited.example"], 1)];
        config.delivery.providers = vec![limited("limited", 2)];
        config.mailsim.providers = vec![provider("limited")];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let letters = (0..FEW).map(|number| SubmitRequest {
        lifetime_seconds: LIFETIME,
        ..letter(&format!("customer{number}@limited.example"))
    });
    submit_all(&api, letters, |answer| books.accepted(answer)).await?;
    books.read_until_ended(FEW, &mut api.events().await?, PATIENCE).await?;
    let reconciled = books.reconcile(cluster.ledger()?);
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    let endings = reconciled.endings;
    println!("{endings:?}");
    assert_eq!(endings.len(), 2, "{endings:?}");
    assert!(endings["EVENT_KIND_EXPIRED"] >= FEW / 4, "{endings:?}");
    assert!(endings["EVENT_KIND_DELIVERED"] >= FEW / 4, "{endings:?}");
    cluster.finish().await
}

/// When lanes move, a worker releases the jobs that wait in its full windows. Otherwise it would
/// have more jobs in progress after every move.
#[tokio::test]
async fn the_window_limit_holds_when_lanes_move() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.lanes = 1;
        config.nats.own_lanes = vec![own_lanes("limited", &["limited.example"], LANES)];
        config.delivery.window = WINDOW;
        config.delivery.providers = vec![limited("limited", 5)];
        config.mailsim.providers = vec![provider("limited")];
    });
    let mut cluster = setup.start_with(1).await?;
    let letters = (0..MANY).map(|number| bulk(&format!("customer{number}@limited.example")));
    submit_all(&cluster.api(0)?, letters, drop).await?;
    tokio::time::sleep(NOTICED).await;
    cluster.stack()?.start_worker("worker-2")?;
    cluster.shared_out(&["worker-1", "worker-2"], PATIENCE).await?;
    tokio::time::sleep(NOTICED).await;
    cluster.take("worker-2")?.stop(PATIENCE).await?;
    cluster.shared_out(&["worker-1"], PATIENCE).await?;
    tokio::time::sleep(NOTICED).await;
    cluster.take("worker-1")?.stop(PATIENCE).await?;
    let active = active_jobs_at_shutdown(&cluster.log("worker-1")?)?;
    println!("{active} were in progress");
    assert!(active <= MAX_ACTIVE_JOBS, "{active}");
    cluster.finish().await
}

/// The number of jobs in progress when the worker began to drain.
fn active_jobs_at_shutdown(log: &str) -> anyhow::Result<usize> {
    let line = log.lines().find(|line| line.contains("delivery draining"));
    let line: Value = serde_json::from_str(line.context("it did not drain")?)?;
    let active = line["in_progress"].as_u64().context("it says how many")?;
    Ok(usize::try_from(active)?)
}
