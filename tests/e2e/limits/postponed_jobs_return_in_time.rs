//! Jobs for a rate-limited provider are postponed. They return as fast as the provider accepts
//! them, so postponing adds little to the total time.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tests::{Setup, bulk, eventually, limited, provider, sized, submit_all};

use crate::PROGRAM;

/// Messages per second that the provider takes.
const RATE: u32 = 50;
/// More jobs than a slow site keeps.
const MESSAGES: usize = 2000;
/// The time limit, as a multiple of the time at the provider's rate: on a busy machine, and in
/// `make proof`.
const MAX_TIME_RATIO: [f64; 2] = [3.0, 1.3];
const TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn postponed_jobs_return_in_time() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.nats.lanes = 1;
        config.delivery.providers = vec![limited("limited", RATE)];
        config.mailsim.providers = vec![provider("limited")];
    });
    let cluster = setup.start_with(1).await?;
    let mut arrivals = cluster.arrivals()?;
    let letters = (0..MESSAGES).map(|number| bulk(&format!("customer{number}@limited.example")));
    submit_all(&cluster.api(0)?, letters, drop).await?;
    let mut times = Vec::new();
    eventually("all arrive", TIMEOUT, async || {
        times.extend(arrivals.more()?.into_iter().map(|entry| entry.time));
        Ok((times.len() >= MESSAGES).then_some(()))
    })
    .await?;
    let first = times.iter().min();
    let last = times.iter().max();
    let first = first.context("nothing arrived")?;
    let took = last.unwrap_or(first).duration_since(*first).as_secs_f64();
    let ideal = MESSAGES as f64 / f64::from(RATE);
    println!("{MESSAGES} took {took:.1} s, at {RATE} a second {ideal:.1} s");
    let at_most = ideal * sized(MAX_TIME_RATIO[0], MAX_TIME_RATIO[1]);
    ensure!(took < at_most, "{took:.1} s against {ideal:.1}");
    cluster.finish().await
}
