//! A campaign waits on all connections to a rate-limited provider. Another tenant's transactional
//! message gets the next token.

use anyhow::ensure;
use tests::{PATIENCE, Setup, bulk, eventually, limited, provider, submit_all};

use crate::PROGRAM;
use crate::support::speed;

/// Messages per second that the provider takes.
const RATE: u32 = 5;
/// More than are sent meanwhile, and fewer than are postponed.
const CAMPAIGN: usize = 200;
const UNDER_WAY: usize = 10;
/// The maximum number of campaign messages that may arrive first. Twenty would if every connection
/// had its turn first.
const BEFORE: usize = 12;

#[tokio::test]
async fn urgent_mail_goes_first_within_a_site() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").configured(|config| {
        config.nats.lanes = 1;
        config.delivery.providers = vec![limited("limited", RATE)];
        config.mailsim.providers = vec![provider("limited"), provider("free")];
    });
    let mut cluster = setup.start_with(1).await?;
    let mut arrivals = cluster.arrivals()?;
    let letters = (0..CAMPAIGN).map(|number| bulk(&format!("customer{number}@limited.example")));
    submit_all(&cluster.api(0)?, letters, drop).await?;
    let mut under_way = 0;
    eventually("the campaign is under way", PATIENCE, async || {
        under_way += arrivals.more()?.len();
        Ok((under_way >= UNDER_WAY).then_some(()))
    })
    .await?;

    let before = speed::before_urgent(&cluster, "limited.example", "limited.example").await?;
    println!("at most {before} came before an urgent one");
    ensure!(before < BEFORE, "{before}");
    cluster.take("worker-1")?.kill().await?;
    cluster.finish().await
}
