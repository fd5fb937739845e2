//! Calls a URL each minute while mail can flow. The service behind it raises an alarm when the calls stop, so it also
//! notices a dead machine. Every ingest process calls it, because one is enough to accept mail.

use std::time::Duration;

use records::Problems;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{SecretUrl, http};

const INTERVAL: Duration = Duration::from_secs(60);
/// A process that crashes sooner than this, again and again, never calls.
const FIRST_DELAY: Duration = Duration::from_secs(10);

pub(super) async fn run(url: SecretUrl, problems: Problems) {
    let mut ticks = interval_at(Instant::now() + FIRST_DELAY, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if problems.list().lets_mail_flow()
            && let Err(error) = http::get(&url).await
        {
            let error = format!("{error:#}");
            tracing::warn!(error, "heartbeat not received; check notices.heartbeat_url");
        }
    }
}
