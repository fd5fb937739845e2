//! Asks ingest for the list of problems.

use std::time::Duration;

use api::internal::ProblemReport;
use model::{Clock as _, Problem, SystemClock};
use prost::Message as _;
use queue::{Queue, Topic};
use records::problems::kinds::{DNS_RECORD_WRONG, is_old_enough_to_list};
use tokio::time::{sleep, timeout};

use super::{CHECK_TIMEOUT, Finding, FindingSeverity};
use crate::config::Config;
use crate::init::installation::Program;

/// An ingest process that is starting can miss a request, so it gets this many attempts.
const ATTEMPTS: usize = 3;
const PAUSE: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds nothing if the queue cannot be reached or is not set up. The check of NATS reports that.
pub(super) async fn check(config: &Config) -> Vec<Finding> {
    let checking = async {
        let settings = config.nats.settings(config.ingest.max_queue_time());
        let queue = Queue::connect(settings).await.ok()?;
        let listed = listed(config, &queue).await;
        queue.close().await;
        Some(listed)
    };
    let checked = timeout(CHECK_TIMEOUT, checking).await;
    checked.ok().flatten().unwrap_or_default()
}

async fn listed(config: &Config, queue: &Queue) -> Vec<Finding> {
    if let Some(problems) = ask(queue).await {
        let running =
            Finding::passed("ingest", "running, and has listed the problems of all processes");
        let has_records = problems.iter().all(|problem| problem.kind != DNS_RECORD_WRONG.name);
        let records = if has_records { published_records(config).await } else { None };
        return records
            .into_iter()
            .chain([running])
            .chain(problems.into_iter().map(finding))
            .collect();
    }
    let status = timeout(ANSWER_TIMEOUT, queue.replica_status()).await;
    if matches!(status, Ok(Ok(status)) if status.streams == 0) {
        return Vec::new();
    }
    let found = "does not respond, so no mail is accepted, and the problems of other processes are not known";
    vec![
        Finding::new("ingest", FindingSeverity::Bad, found, "Start `postrider ingest`.")
            .outage_of(Program::Postrider, config),
    ]
}

/// Looks the installation's records up, because ingest also lists no problem before it has checked them.
async fn published_records(config: &Config) -> Option<Finding> {
    let about = "records";
    let names = config.domains.publishing.as_ref()?;
    let dns = routing::Records::new(config.delivery.dns_servers.clone()).ok()?;
    let Ok(Some(problems)) = timeout(ANSWER_TIMEOUT, names.problems(&dns)).await else {
        let found = "could not be looked up";
        return Some(Finding::new(about, FindingSeverity::Unknown, found, "Run `doctor` again."));
    };
    if let Some(first) = problems.first() {
        return Some(Finding::new(about, FindingSeverity::Doubtful, &first.summary, &first.remedy));
    }
    let spf = &names.spf_include;
    let host = &names.return_path_host;
    Some(Finding::passed(about, format!("none is missing at {spf} and {host}")))
}

async fn ask(queue: &Queue) -> Option<Vec<Problem>> {
    for _ in 0..ATTEMPTS {
        let answer = queue.request(Topic::Problems, Vec::new().into(), ANSWER_TIMEOUT).await;
        if let Some(Ok(report)) = answer.ok().flatten().map(ProblemReport::decode) {
            return Some(report.problems.into_iter().filter_map(api::problem_from_wire).collect());
        }
        sleep(PAUSE).await;
    }
    None
}

/// Converts a problem to a finding. This includes causes that are too recent for the list, because `doctor` often runs
/// right after a change.
fn finding(problem: Problem) -> Finding {
    let has_lasted = is_old_enough_to_list(&problem, SystemClock.now());
    let mut finding = Finding::of(problem);
    if !has_lasted {
        finding.grade = FindingSeverity::Doubtful;
        finding.found.push_str(" This has just begun, and may pass.");
    }
    finding
}
