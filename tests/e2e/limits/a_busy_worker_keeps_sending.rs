//! A worker cannot sign a campaign as fast as its receivers would accept it. It does not take the receivers for slow,
//! so mail waits only for its turn. Transactional mail overtakes the campaign's signatures (ADR 56).

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use api::v1::{AddDomainRequest, DkimOptions};
use aws_lc_rs::rsa::KeySize;
use tests::meter::median;
use tests::{PATIENCE, Setup, bulk, eventually, letter, provider, rsa_key, submit_all};

use crate::PROGRAM;
use crate::support::{broker, speed};

/// Each has up to 20 connections, and each connection has two messages to sign.
const PROVIDERS: usize = 30;
/// More than a worker has in progress.
const CAMPAIGN: usize = 8000;
const URGENT: usize = 9;
/// The campaign's messages that may arrive while a transactional one is in the worker. Hundreds wait to be signed.
const MAX_OVERTAKING: f64 = 100.0;

#[tokio::test]
#[ignore = "keeps all cores busy for long: make proof"]
async fn a_busy_worker_keeps_sending() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.nats.lanes = 1;
        // At the rates at which learning starts, the sites would really be slower than the worker.
        config.delivery.limits.learning = false;
        config.mailsim.providers =
            (0..PROVIDERS).map(|number| provider(&format!("p{number}"))).collect();
    });
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let dkim = DkimOptions {
        selector: "large".into(),
        private_key: rsa_key(KeySize::Rsa4096)?,
        ..DkimOptions::default()
    };
    let domain = AddDomainRequest {
        name: "acme.example".into(),
        dkim: Some(dkim),
        ..AddDomainRequest::default()
    };
    api.admin().add_domain(domain).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    // The first provider gets half of the campaign.
    let to = |number: usize| {
        format!("customer{number}@p{}.example", number % 2 * (number / 2 % PROVIDERS))
    };
    submit_all(&api, (0..CAMPAIGN).map(|number| bulk(&to(number))), drop).await?;

    let mut arrivals = cluster.arrivals()?;
    let mut arrived = Vec::new();
    cluster.stack()?.start_worker("worker-1")?;
    let mut postponed = BTreeSet::new();
    let mut wait_for = async |count| {
        eventually("the campaign arrives", PATIENCE * 2, async || {
            arrived.extend(arrivals.more()?.into_iter().map(|entry| entry.time));
            let subjects = broker::subjects(cluster.nats_url()?).await?.into_iter();
            postponed.extend(subjects.filter(|subject| subject.contains(".destination")));
            Ok((arrived.len() >= count).then_some(()))
        })
        .await
    };
    wait_for(CAMPAIGN / 8).await?;
    let urgent = (0..URGENT).map(|number| letter(&format!("urgent{number}@p{number}.example")));
    let urgent =
        speed::transits(&cluster, 0, urgent.collect(), "urgent", Duration::from_millis(100))
            .await?;
    wait_for(CAMPAIGN * 3 / 4).await?;

    let overtaking = urgent.iter().map(|transit| {
        let in_worker = transit.accepted..transit.arrived;
        arrived.iter().filter(|time| in_worker.contains(*time)).count() as f64
    });
    let overtaking = median(overtaking.collect()).unwrap_or_default();
    println!(
        "{overtaking} messages overtook a transactional one; waitlists for destinations: {postponed:?}"
    );
    ensure!(overtaking <= MAX_OVERTAKING && postponed.is_empty());
    cluster.take("worker-1")?.kill().await?;
    cluster.finish().await
}
