//! Finds the problems that follow from shared state: the records, the other services, the log and DNS.
//!
//! Every ingest process finds the same problems, so they are not shared. A check that returns `None` was inconclusive.

mod dns;
mod stored;
mod volume;

use std::sync::Arc;
use std::time::Duration;

use api::StoredWebhook;
use api::internal::ProcessRuns;
use message_log::{Coverage, LogError, MessageLog};
use model::{DirectoryRecord, Problem, Timestamp, day_number, tenant_prefix};
use queue::Queue;
use records::problems::kinds::{self, Kind};
use records::problems::restarts;
use records::problems::words::{count, sentence, time};
use records::{Directory, Problems};
use redis_state::History;
use runtime::Tasks;

use crate::domains::PublishedNames;
use crate::reputation::GuardRecords;
use crate::reputation::blocklists::BlocklistService;
use crate::sources::Checker;
use crate::tenants::Tenants;

/// A gap, and missed events, stay in the list for this long.
const WEEK: Duration = Duration::from_secs(7 * 86_400);
/// If the guard has stored nothing for this long, it does not run.
const MAX_GUARD_SILENCE: Duration = Duration::from_secs(60);
const MAX_LOG_LAG: Duration = Duration::from_secs(300);

/// The state that the checks read.
pub(crate) struct Checks {
    pub(crate) problems: Problems,
    pub(crate) queue: Queue,
    pub(crate) tenants: Tenants,
    pub(crate) webhooks: Directory<StoredWebhook>,
    pub(crate) runs: Directory<ProcessRuns>,
    pub(crate) guard: GuardRecords,
    pub(crate) blocklists: BlocklistService,
    pub(crate) history: History,
    pub(crate) log: Option<MessageLog>,
    pub(crate) checker: Checker,
    pub(crate) publishing: Option<PublishedNames>,
}

impl Checks {
    /// Runs each check regularly.
    pub(crate) fn start(self, tasks: &Tasks) {
        let checks = Arc::new(self);
        checks.every(5, "check records", Self::records, tasks);
        checks.every(5, "check services", Self::services, tasks);
        checks.every(15, "check the message log", Self::message_log, tasks);
        checks.every(60, "check quotas", Self::quotas, tasks);
        checks.every(60, "check own DNS records", Self::own_dns_records, tasks);
    }

    fn every<Finding: Future<Output = Option<Vec<Problem>>> + Send + 'static>(
        self: &Arc<Self>,
        seconds: u64,
        name: &'static str,
        check: fn(Arc<Self>) -> Finding,
        tasks: &Tasks,
    ) {
        let checks = Arc::clone(self);
        let reporter = self.problems.local_reporter();
        tasks.spawn_until_shutdown(name, async move {
            loop {
                reporter.set_if_known(check(Arc::clone(&checks)).await);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
        });
    }

    async fn records(self: Arc<Self>) -> Option<Vec<Problem>> {
        let now = self.tenants.clock.now();
        let mut problems = stored::of_domains(&self.tenants.directory);
        problems.extend(stored::of_blocklists(&self.blocklists.status()));
        problems.extend(stored::of_guard(&self.guard));
        problems.extend(restarts::problems(&self.runs, now));
        problems.extend(volume::spikes(&self.guard));
        for webhook in self.all_webhooks() {
            problems.extend(stored::of_webhook(&webhook, now));
        }
        Some(problems)
    }

    async fn services(self: Arc<Self>) -> Option<Vec<Problem>> {
        let needs_events =
            self.log.is_some() || self.all_webhooks().any(|webhook| webhook.is_enabled());
        let lacks_feedback =
            self.publishing.is_some() && !self.queue.reports().has_reader().await.ok()?;
        let lacks_events = needs_events && !self.queue.has_webhook_sender().await.ok()?;
        let now = self.tenants.clock.now();
        let position = self.guard.position();
        let lacks_guard = position.is_none_or(|it| it.stored_at + MAX_GUARD_SILENCE <= now);
        let missing = [
            (lacks_feedback, kinds::NO_FEEDBACK.about("", "No feedback service is running.")),
            (lacks_events, kinds::NO_EVENTS_SERVICE.about("", "No events service is running.")),
            (lacks_guard, kinds::GUARD_STOPPED.about("", "The guard does not run.")),
        ];
        let missing = missing.into_iter().filter_map(|(lacks, problem)| lacks.then_some(problem));
        self.queue_works().then(|| missing.collect())
    }

    async fn message_log(self: Arc<Self>) -> Option<Vec<Problem>> {
        let now = self.tenants.clock.now();
        let coverage = match self.log.as_ref()?.coverage_since(now - WEEK).await {
            Ok(coverage) => coverage,
            Err(LogError::Busy) => return None,
            Err(error) => {
                let summary = sentence(&format!("The message log cannot be read: {error}"));
                return Some(vec![kinds::LOG_DOWN.about("", summary)]);
            }
        };
        let is_explained = !self.queue_works() || self.has(&kinds::NO_EVENTS_SERVICE);
        let lag = lag(&coverage, now).filter(|_| !is_explained);
        let gap = if coverage.gaps.is_empty() {
            None
        } else {
            let end = self.queue.event_reader().end().await.ok()?;
            gap(&coverage, end.stream_created_at())
        };
        Some(lag.into_iter().chain(gap).collect())
    }

    async fn quotas(self: Arc<Self>) -> Option<Vec<Problem>> {
        let Tenants { directory, clock, .. } = &self.tenants;
        let mut problems = Vec::new();
        for (key, record) in directory.list(&tenant_prefix()) {
            if let Some(stored) = record.value.as_deref().ok().and_then(DirectoryRecord::tenant)
                && let Some(quota) = stored.quotas.messages_per_day
                && let Some(tenant) = key.split_once('.').and_then(|(_, name)| name.parse().ok())
            {
                let alias = directory.alias(&tenant);
                let today = day_number(clock.now());
                let spent = self.history.spent(&alias, today).await.ok()?;
                problems.extend(stored::of_quota(&tenant, spent, quota));
            }
        }
        Some(problems)
    }

    fn all_webhooks(&self) -> impl Iterator<Item = Arc<StoredWebhook>> + use<> {
        let records = self.webhooks.list(&api::webhook_prefix(None));
        records.into_iter().filter_map(|(_, record)| record.value.ok())
    }

    /// Without the queue, every service looks as if it had stopped.
    fn queue_works(&self) -> bool {
        let outages =
            [&kinds::NATS_DOWN, &kinds::DISK_FULL, &kinds::QUEUE_UNAVAILABLE, &kinds::STORAGE_FULL];
        self.queue.is_connected() && !outages.into_iter().any(|kind| self.has(kind))
    }

    fn has(&self, kind: &Kind) -> bool {
        self.problems.list().current.iter().any(|problem| problem.kind == kind.name)
    }
}

fn lag(coverage: &Coverage, now: Timestamp) -> Option<Problem> {
    let until = coverage.written_until.filter(|until| *until + MAX_LOG_LAG < now)?;
    let summary = format!("The message log is written only until {}.", time(until));
    Some(kinds::LOG_LAGS.about("", summary))
}

/// A gap that began before the event stream was created is left by a restore. No setting prevents it, so it is no problem.
fn gap(coverage: &Coverage, stream_created_at: Timestamp) -> Option<Problem> {
    let missed: Vec<_> =
        coverage.gaps.iter().filter(|gap| gap.since >= stream_created_at).collect();
    let first = missed.first()?;
    let last = missed.last()?;
    let gaps = count(missed.len() as u64, "gap");
    let since = time(first.since);
    let until = time(last.until);
    let summary = format!("The message log has {gaps} between {since} and {until}.");
    Some(kinds::LOG_GAP.about("", summary).since(first.since))
}

#[cfg(test)]
mod tests {
    use message_log::Gap;

    use super::*;

    #[test]
    fn a_log_is_a_problem_if_it_is_behind_or_has_a_gap() {
        let since = Timestamp::UNIX_EPOCH;
        let until = Timestamp::UNIX_EPOCH + MAX_LOG_LAG;
        let mut coverage = Coverage { written_until: Some(since), ..Coverage::default() };
        assert_eq!((lag(&coverage, until), gap(&coverage, since)), (None, None));
        assert_eq!(lag(&coverage, until + MAX_LOG_LAG).unwrap().kind, "log_lags");
        coverage.gaps.push(Gap { since, until });
        assert_eq!(
            gap(&coverage, since).unwrap().summary,
            "The message log has 1 gap between 1970-01-01 00:00 UTC and 1970-01-01 00:05 UTC."
        );
    }

    #[test]
    fn the_gap_of_a_restore_is_no_problem() {
        let backed_up_at = Timestamp::UNIX_EPOCH;
        let restored_at = backed_up_at + WEEK;
        let gaps = vec![Gap { since: backed_up_at, until: restored_at }];
        let mut coverage = Coverage { gaps, ..Coverage::default() };
        assert_eq!(gap(&coverage, restored_at), None);
        let since = restored_at + MAX_LOG_LAG;
        coverage.gaps.push(Gap { since, until: since + MAX_LOG_LAG });
        assert!(gap(&coverage, restored_at).unwrap().summary.contains("1 gap"));
    }
}
