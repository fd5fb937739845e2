//! A campaign arrives faster than its provider accepts it, but the provider does not count as slow.
//! Another tenant's mail to other providers, in the same lane and class, does not wait behind it
//! (ADR 90).

use std::time::Duration;

use anyhow::{bail, ensure};
use api::v1::SubmitBatchRequest;
use futures_util::{StreamExt as _, stream};
use tests::{Api, PATIENCE, Setup, bulk, eventually, limited, provider};

use crate::PROGRAM;
use crate::support::{lanes, speed};

/// Messages that are submitted in one call, and calls at once.
const BATCH: usize = 50;
const BATCHES: usize = 4;
/// Messages per second that its provider takes.
const RATE: u32 = 300;
/// By the time this many messages have arrived, the lane would be long.
const UNDER_WAY: usize = 100;
const FEW: usize = 50;
const GAP: Duration = Duration::from_millis(10);
/// The maximum number of campaign messages that may arrive while another message waits. On a quiet
/// machine about ten do.
const BEFORE: usize = 1500;

#[tokio::test]
async fn other_mail_overtakes_an_incoming_campaign() -> anyhow::Result<()> {
    let limited_one = lanes::beside("free", "limited", 1)?.concat();
    let setup = Setup::new(PROGRAM).with_cluster_lanes().tenant("globex").configured(|config| {
        config.delivery.providers = vec![limited(&limited_one, RATE)];
        config.mailsim.providers = vec![provider(&limited_one), provider("free")];
    });
    let mut cluster = setup.start_with(1).await?;
    let to = format!("{limited_one}.example");
    let others = async {
        eventually("the campaign is under way", PATIENCE, async || {
            Ok((cluster.ledger()?.len() >= UNDER_WAY).then_some(()))
        })
        .await?;
        let news = (0..FEW).map(|number| speed::news(&format!("few{number}@free.example")));
        speed::transits(&cluster, 1, news.collect(), "few", GAP).await
    };
    let transits = tokio::select! {
        transits = others => transits?,
        () = keep_submitting(cluster.api(0)?, &to) => bail!("the campaign has ended"),
    };
    let before = speed::overtaken(&cluster, &transits, &to)?;
    println!("at most {before} of the campaign came before another's");
    ensure!(before <= BEFORE, "{before}");
    cluster.take("worker-1")?.kill().await?;
    cluster.finish().await
}

/// Submits messages to `domain` as fast as they are accepted, until it is dropped.
async fn keep_submitting(api: Api, domain: &str) {
    let batches = stream::repeat_with(|| {
        let letter = |number| bulk(&format!("customer{number}@{domain}"));
        let messages = (0..BATCH).map(letter).collect();
        let mut submission = api.submission();
        // Retry what a busy machine refuses.
        async move { drop(submission.submit_batch(SubmitBatchRequest { messages }).await) }
    });
    batches.buffer_unordered(BATCHES).collect().await
}
