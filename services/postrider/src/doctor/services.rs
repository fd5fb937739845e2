//! Checks that ingest, a worker, the feedback service and the events service are running, on any machine.

use std::time::Duration;

use queue::{Queue, QueueError};
use records::Records;
use tokio::time::{sleep, timeout};

use super::{CHECK_TIMEOUT, Finding, Grade};
use crate::config::Config;

/// A service that is starting or busy can miss a question, so it is asked this often.
const ATTEMPTS: usize = 3;
const PAUSE: Duration = Duration::from_secs(1);
/// How long reading the webhooks may take. The check of NATS reports why it failed.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds nothing if the queue cannot be reached or is not set up. The check of NATS reports that.
pub(super) async fn check(config: &Config) -> Vec<Finding> {
    let checking = async {
        let settings = config.nats.settings(config.ingest.longest_stay());
        let queue = Queue::connect(settings).await.ok()?;
        if queue.replica_status().await.ok()?.streams == 0 {
            return None;
        }
        let (ingest, workers, feedback, events) = tokio::join!(
            ingest(&queue),
            patiently(async || workers(&queue).await),
            patiently(async || feedback(config, &queue).await),
            events(config, &queue),
        );
        queue.close().await;
        let findings = [ingest, workers, feedback].into_iter().flatten();
        Some(findings.chain(events).collect())
    };
    let checked = timeout(CHECK_TIMEOUT, checking).await;
    checked.ok().flatten().unwrap_or_default()
}

/// Repeats a `check` whose result is bad.
async fn patiently(
    check: impl AsyncFn() -> Result<Finding, QueueError>,
) -> Result<Finding, QueueError> {
    for _ in 1..ATTEMPTS {
        match check().await {
            Ok(finding) if finding.grade != Grade::Bad => return Ok(finding),
            Ok(_) | Err(_) => sleep(PAUSE).await,
        }
    }
    check().await
}

async fn ingest(queue: &Queue) -> Result<Finding, QueueError> {
    Ok(match queue.has_ingest().await? {
        true => Finding::fine("ingest", "running"),
        false => Finding::new(
            "ingest",
            Grade::Bad,
            "not running, so no mail is accepted",
            "Start `postrider ingest`.",
        ),
    })
}

async fn workers(queue: &Queue) -> Result<Finding, QueueError> {
    // An empty question only asks who is there.
    let answers = queue.ask_workers(Vec::new().into()).await?;
    Ok(match (answers.workers, answers.silent) {
        (0, 0) => Finding::new(
            "workers",
            Grade::Bad,
            "no worker is running, so no mail is sent",
            "Start `postrider delivery`.",
        ),
        (workers, 0) => Finding::fine("workers", format!("{workers} running")),
        (workers, _) => Finding::new(
            "workers",
            Grade::Bad,
            format!(
                "a worker does not answer: it is frozen or overloaded. Others running: {workers}"
            ),
            "Check the workers' machines, and restart the worker whose /livez does not answer.",
        ),
    })
}

async fn feedback(config: &Config, queue: &Queue) -> Result<Finding, QueueError> {
    if config.domains.publishing.is_none() {
        let found = "not needed, because domains.return_path_host is not set";
        return Ok(Finding::fine("feedback", found));
    }
    Ok(match queue.reports().has_reader().await? {
        true => Finding::fine("feedback", "running"),
        false => Finding::new(
            "feedback",
            Grade::Bad,
            "not running, so bounces and complaints that arrive by mail are lost",
            "Start `postrider feedback` on the machines of domains.return_path_host.",
        ),
    })
}

/// Finds nothing without a message log and a webhook that is switched on, because the service is not needed then.
async fn events(config: &Config, queue: &Queue) -> Option<Finding> {
    let webhooks = timeout(READ_TIMEOUT, Records::read_once::<api::StoredWebhook>(queue)).await;
    let webhooks =
        webhooks.map(|webhooks| webhooks.list(&api::webhook_prefix(None))).unwrap_or_default();
    let is_needed = webhooks
        .into_iter()
        .any(|(_, record)| record.value.is_ok_and(|webhook| webhook.is_enabled()));
    let (grade, problem) = match (is_needed, &config.message_log) {
        (true, _) => (Grade::Bad, "not running, so no webhook is sent"),
        (false, Some(_)) => (Grade::Doubtful, "not running, so the message log is not written"),
        (false, None) => return None,
    };
    Some(match queue.has_webhook_sender().await.ok()? {
        true => Finding::fine("events", "running"),
        false => Finding::new("events", grade, problem, "Start `postrider events-service`."),
    })
}
