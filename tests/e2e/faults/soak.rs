//! A large sender's day: `make soak` runs these tests at full size, and the slow tier runs small forms.

mod a_campaign_leaves_a_small_queue;
mod different_messages_need_little_memory;
mod records_equal_the_ledger_under_fire;

use std::time::Duration;

use anyhow::Context as _;
use model::{Clock as _, SystemClock, Timestamp};
use postrider::config::RawConfig;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tests::{Cluster, PATIENCE, Setup, number, provider, sized};

use crate::PROGRAM;
use crate::support::broker;

/// The providers `p0` to `p23`, which accept all mail for their domains and subdomains.
const PROVIDERS: usize = 24;
/// The streams of jobs and bodies.
const MAIL_STREAMS: [&str; 5] = ["T-", "B-", "DT-", "DB-", "BODIES"];

/// The number of messages: `POSTRIDER_SOAK_MESSAGES`, or else by the size of the run.
fn count(small: usize, full: usize) -> usize {
    number("POSTRIDER_SOAK_MESSAGES").unwrap_or(sized(small, full))
}

/// How long all mail may take.
fn timeout() -> Duration {
    sized(3 * PATIENCE, Duration::from_secs(3600))
}

/// An installation with the defaults. Only the small forms have shorter delays.
fn setup() -> Setup {
    Setup::new(PROGRAM).administered().saying_anything().configured(|config| {
        if sized(false, true) {
            let defaults = RawConfig::default();
            config.nats.ack_wait = defaults.nats.ack_wait;
            config.delivery.retry_delays = defaults.delivery.retry_delays;
        }
        config.events.webhooks.allowed_networks = vec!["127.0.0.0/8".into()];
        config.mailsim.providers =
            (0..PROVIDERS).map(|number| provider(&format!("p{number}"))).collect();
    })
}

/// 50 KB of HTML that packs to about half, as a newsletter with tracked links does.
fn newsletter(seed: usize) -> String {
    let mut random = StdRng::seed_from_u64(seed as u64);
    let mut html = String::new();
    while html.len() < 50_000 {
        let link: u128 = random.random();
        let text: u128 = random.random();
        html += &format!(
            "<tr><td style=\"padding:8px\"><a href=\"https://shop.example/{link:x}\">{text:x}</a></td></tr>\n"
        );
    }
    html
}

/// A whole second that leaves time to submit `count` messages, at this many `per_second`.
fn after_submitting(count: usize, per_second: usize) -> anyhow::Result<Timestamp> {
    let seconds = i64::try_from(10 + count / per_second)?;
    Ok(Timestamp::from_second(SystemClock.now().as_second() + seconds)?)
}

async fn sleep_until(time: Timestamp) {
    let left = Duration::try_from(SystemClock.now().duration_until(time));
    tokio::time::sleep(left.unwrap_or_default()).await;
}

/// The size of all jobs and bodies in the queue.
async fn queued_bytes(cluster: &Cluster) -> anyhow::Result<u64> {
    let streams = broker::streams(cluster.nats_url()?).await?.into_iter();
    let of_mail =
        streams.filter(|(name, _)| MAIL_STREAMS.iter().any(|kind| name.starts_with(kind)));
    Ok(of_mail.map(|(_, info)| info.state.bytes).sum())
}

/// The most memory that the nats-server has had since its start, in bytes.
fn nats_peak(cluster: &Cluster) -> anyhow::Result<f64> {
    let pid = cluster.nats_process()?.pid().context("the nats-server has ended")?;
    Ok(tests::meter::peak_mib(pid)? * f64::from(1 << 20))
}
