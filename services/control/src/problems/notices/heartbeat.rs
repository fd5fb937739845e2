//! Calls a URL each minute while mail can flow. The service behind it raises an alarm when the calls stop, so it also
//! notices a dead machine. Every ingest process calls it, because one is enough to accept mail.

use std::time::Duration;

use model::Severity;
use records::problems::kinds::{self, Kind};
use records::{ProblemList, Problems};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{SecretUrl, http};

const INTERVAL: Duration = Duration::from_secs(60);
/// A process that crashes sooner than this, again and again, never calls.
const FIRST_DELAY: Duration = Duration::from_secs(10);

pub(super) async fn run(url: SecretUrl, problems: Problems) {
    let mut ticks = interval_at(Instant::now() + FIRST_DELAY, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let reporter = problems.reporter();
    loop {
        ticks.tick().await;
        if !is_well(&problems.list()) {
            // A single failure must not turn into a lasting one.
            reporter.set_if_known(None);
            continue;
        }
        let error = http::get(&url).await.err().map(|error| error.root_cause().to_string());
        reporter.set(error.as_deref().map(|error| http::problem("heartbeat_url", error)));
        if let Some(error) = error {
            tracing::warn!(error, "heartbeat not received; check notices.heartbeat_url");
        }
    }
}

/// A broken way out counts too. It may hold only some mail, but if the notices are part of that, nothing else tells.
fn is_well(list: &ProblemList) -> bool {
    let critical = |kind: &Kind| {
        let all = list.current.iter().filter(|problem| problem.kind == kind.name);
        all.filter(|problem| problem.severity == Severity::Critical).count()
    };
    // One provider can have an outage of its own. Two mean that port 25 is blocked.
    list.lets_mail_flow()
        && critical(&kinds::DNS_DOWN) == 0
        && critical(&kinds::SOURCE_DOWN) == 0
        && critical(&kinds::PROVIDER_UNREACHABLE) < 2
}

#[cfg(test)]
mod tests {
    use model::Problem;

    use super::*;

    fn beats(problems: &[Problem]) -> bool {
        let mut list = ProblemList::default();
        list.current = problems.to_vec();
        is_well(&list)
    }

    #[test]
    fn the_heartbeat_stops_when_mail_has_no_way_out() {
        let relay = kinds::SOURCE_DOWN.about("relay", "");
        let [google, yahoo] =
            ["google", "yahoo"].map(|name| kinds::PROVIDER_UNREACHABLE.about(name, ""));
        assert!(beats(&[relay.clone(), google.clone(), kinds::REDIS_DOWN.about("", "")]));
        assert!(!beats(&[relay.critical()]));
        assert!(!beats(&[google, yahoo]));
        assert!(!beats(&[kinds::DNS_DOWN.about("", "")]));
        assert!(!beats(&[kinds::NO_WORKER.about("", "")]));
    }
}
