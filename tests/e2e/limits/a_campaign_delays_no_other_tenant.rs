//! One tenant queues a campaign for a rate-limited provider. Another tenant's mail to other
//! providers in the lane is not delayed. Its mail to the same provider gets a fair share.
//!
//! Only `make proof` runs this measurement. `POSTRIDER_BACKLOG_MESSAGES` sets the size of the
//! campaign.

use std::time::Duration;

use anyhow::ensure;
use tests::{Cluster, PATIENCE, Setup, backlog, eventually, limited, provider};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;
use crate::support::speed;
use crate::support::speed::Pair;

/// Messages per second that the provider takes.
const RATE: u32 = 50;
const FEW: usize = 100;
/// Time to detect the slow site, and to pull the jobs that are ahead in the lane.
const NOTICE: Duration = Duration::from_secs(20);

#[tokio::test]
#[ignore = "measures for minutes: make proof"]
async fn a_campaign_delays_no_other_tenant() -> anyhow::Result<()> {
    let campaign = backlog();
    let setup = Setup::new(PROGRAM).tenant("globex").configured(|config| {
        config.nats.lanes = 1;
        config.nats.ack_wait = "30s".into();
        config.delivery.providers = vec![limited("limited", RATE)];
        config.mailsim.providers = vec![provider("limited"), provider("free")];
    });
    let pair = Pair::start(setup).await?;
    let cluster = &pair.troubled;

    let began = Instant::now();
    queue(cluster, campaign).await?;
    println!("{campaign} were accepted in {:.0?}", began.elapsed());
    let passing = pair.time("passing").await?;
    println!("{} are still to pass", to_pass(cluster).await?);
    let turn = to_the_same(cluster).await?;
    eventually("the campaign has passed", PATIENCE * 60, async || {
        Ok((to_pass(cluster).await? == 0).then_some(()))
    })
    .await?;
    let waiting = pair.time("waiting").await?;

    let fair = Duration::from_secs_f64(FEW as f64 / (f64::from(RATE) / 2.0));
    println!("{FEW} to the same provider took {turn:.1?}, their share is {fair:.1?}");
    ensure!(turn <= fair + NOTICE, "{turn:?}");
    pair.ensure_undelayed("while a campaign waits", waiting)?;
    pair.ensure_undelayed("while a campaign passes", passing)?;
    pair.finish().await
}

/// Queues the first tenant's campaign.
async fn queue(cluster: &Cluster, campaign: usize) -> anyhow::Result<()> {
    let count = campaign.to_string();
    let load = ["load", "--class", "bulk", "--messages", &count, "--to", "limited.example"];
    let queued = cluster.verbs()?.run(&load).await?;
    ensure!(queued.code == Some(0), "{}{}", queued.out, queued.err);
    Ok(())
}

/// The number of jobs that no worker has pulled yet.
async fn to_pass(cluster: &Cluster) -> anyhow::Result<u64> {
    broker::undelivered(cluster.nats_url()?, &["T-", "B-"]).await
}

/// How long the second tenant's messages to the campaign's provider take, from the first call to the last arrival.
async fn to_the_same(cluster: &Cluster) -> anyhow::Result<Duration> {
    let requests = (0..FEW).map(|number| speed::news(&format!("friend{number}@limited.example")));
    let began = Instant::now();
    speed::transits(cluster, 1, requests.collect(), "friend", Duration::ZERO).await?;
    Ok(began.elapsed())
}
