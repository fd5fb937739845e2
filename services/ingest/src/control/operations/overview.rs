//! Collects the waiting mail in the queue and the state of the workers.
//!
//! One task takes snapshots on demand, and all callers share the latest. A snapshot that took long,
//! as with millions of schedules, stays fresh for longer. So watching uses at most a fifth of the
//! queue's time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::internal::{HeldJob, ProviderTraffic, Traffic, WorkerAnswer, WorkerQuestion};
use api::v1::Limit;
use model::{Clock, Domain, Provider, Selection, Timestamp};
use prost::Message as _;
use queue::{Publisher, Queue, QueueError, WaitingMail};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::orders::Providers;

/// The minimum time for which a snapshot is fresh.
const MIN_FRESH_TIME: Duration = Duration::from_secs(1);
/// A snapshot stays fresh for this many times as long as it took to collect.
const FRESH_FACTOR: u32 = 4;
/// How long a caller waits for a new snapshot before it uses the last one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum bytes of domain names in one query. A NATS message is limited to 1 MB.
const MAX_QUERY_BYTES: usize = 512 << 10;

/// The warning for an order that matches no mail.
pub(super) const NO_MAIL: &str = "no waiting mail matches at the moment; check the names";

type Taken = Result<Arc<Snapshot>, Arc<QueueError>>;

/// Provides the latest snapshot.
pub(crate) struct Overview {
    last: watch::Receiver<Option<Taken>>,
    /// Notified when a caller needs a new snapshot.
    wanted: Arc<Notify>,
}

/// Collects snapshots.
struct Collector {
    queue: Queue,
    publisher: Publisher,
    clock: Arc<dyn Clock>,
}

/// The waiting mail and the state of the workers at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) taken_at: Instant,
    /// `taken_at` as wall time.
    pub(super) as_of: Timestamp,
    pub(super) took: Duration,
    /// The jobs in the queue by domain, including those that workers have pulled.
    pub(super) waiting: HashMap<String, WaitingMail>,
    pub(super) reports: WorkerReports,
}

/// The combined responses of the workers.
#[derive(Debug, Default)]
pub(super) struct WorkerReports {
    pub(super) traffic: Vec<Traffic>,
    pub(super) providers: HashMap<String, ProviderTraffic>,
    pub(super) jobs: Vec<HeldJob>,
    /// The number of workers that responded, and of those that did not.
    pub(super) workers: usize,
    pub(super) silent: usize,
}

/// Asks all workers.
pub(super) async fn ask(
    queue: &Queue,
    question: &WorkerQuestion,
) -> Result<WorkerReports, QueueError> {
    let answers = queue.ask_workers(question.encode_to_vec().into()).await?;
    let mut reports = WorkerReports {
        workers: answers.workers,
        silent: answers.silent,
        ..WorkerReports::default()
    };
    let parts = answers.parts.into_iter();
    for part in parts.filter_map(|part| WorkerAnswer::decode(part).ok()) {
        reports.traffic.extend(part.traffic);
        reports.jobs.extend(part.jobs);
        for provider in part.providers {
            merge(&mut reports.providers, provider);
        }
    }
    Ok(reports)
}

impl Overview {
    /// Returns an empty overview, and the task that takes its snapshots on demand.
    pub(crate) fn follow(
        queue: &Queue,
        clock: Arc<dyn Clock>,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (snapshots, last) = watch::channel(None);
        let wanted = Arc::new(Notify::new());
        let collector = Collector {
            queue: queue.clone(),
            publisher: queue.publisher(),
            clock,
        };
        let taking = take_snapshots(collector, Arc::clone(&wanted), snapshots);
        (Self { last, wanted }, taking)
    }

    /// Returns a fresh snapshot, or the last one if a new one takes too long.
    pub(super) async fn current(&self) -> Taken {
        let mut snapshots = self.last.clone();
        let last = snapshots.borrow_and_update().clone();
        let last = last.and_then(Result::ok);
        if let Some(snapshot) = last.as_ref().filter(|snapshot| snapshot.is_fresh()) {
            return Ok(Arc::clone(snapshot));
        }
        self.wanted.notify_one();
        let is_ready = match &last {
            Some(_) => timeout(REFRESH_TIMEOUT, snapshots.changed()).await.is_ok(),
            None => snapshots.changed().await.is_ok(),
        };
        let new = snapshots.borrow().clone().filter(|_| is_ready);
        let ending = || {
            Err(Arc::new(QueueError::Refused(
                "ingest is shutting down".into(),
            )))
        };
        new.or(last.map(Ok)).unwrap_or_else(ending)
    }
}

/// Takes a snapshot whenever one is `wanted` and the last is too old.
async fn take_snapshots(
    collector: Collector,
    wanted: Arc<Notify>,
    snapshots: watch::Sender<Option<Taken>>,
) {
    loop {
        wanted.notified().await;
        let is_fresh = |last: &Taken| last.as_ref().is_ok_and(|last| last.is_fresh());
        if !snapshots.borrow().as_ref().is_some_and(is_fresh) {
            let taken = collector.collect().await;
            snapshots.send_replace(Some(taken.map(Arc::new).map_err(Arc::new)));
        }
    }
}

impl Collector {
    async fn collect(&self) -> Result<Snapshot, QueueError> {
        let began = Instant::now();
        let waiting = self.publisher.waiting_by_domain().await?;
        let question = WorkerQuestion {
            traffic: true,
            domains: most_waited_for(&waiting),
            ..WorkerQuestion::default()
        };
        let reports = ask(&self.queue, &question).await?;
        let waiting = waiting.into_iter();
        Ok(Snapshot {
            taken_at: Instant::now(),
            as_of: self.clock.now(),
            took: began.elapsed(),
            waiting: waiting
                .map(|(domain, waiting)| (domain.to_string(), waiting))
                .collect(),
            reports,
        })
    }
}

impl Snapshot {
    fn is_fresh(&self) -> bool {
        self.taken_at.elapsed() < MIN_FRESH_TIME.max(self.took * FRESH_FACTOR)
    }

    /// The provider of each domain, as far as the workers know.
    pub(super) fn providers(&self) -> Providers {
        let known = self.reports.traffic.iter();
        let known = known.filter(|row| !row.provider.is_empty());
        let known = known.filter_map(|row| {
            let domain: Domain = row.domain.parse().ok()?;
            Some((domain, Provider::new(&row.provider)))
        });
        Providers(known.collect())
    }

    /// A warning if `selection` names an unknown provider, or a domain without waiting mail.
    pub(super) fn doubt(&self, selection: &Selection) -> Option<String> {
        let provider = selection.provider.as_ref();
        let is_known =
            |provider: &&Provider| self.reports.providers.contains_key(provider.as_str());
        if let Some(provider) = provider.filter(|provider| !is_known(provider)) {
            return Some(format!(
                "no worker has mail for a provider {provider} at the moment; `postrider top` shows the names"
            ));
        }
        let domain = selection.domain.as_ref()?;
        let is_waited_for = self.waiting.contains_key(domain.as_str());
        (!is_waited_for).then(|| NO_MAIL.to_owned())
    }
}

/// The domains with the most waiting mail, as many as fit in one query.
fn most_waited_for(waiting: &HashMap<Domain, WaitingMail>) -> Vec<String> {
    let mut domains: Vec<(&Domain, u64)> = waiting
        .iter()
        .map(|(domain, waiting)| (domain, waiting.jobs))
        .collect();
    domains.sort_by_key(|(_, jobs)| std::cmp::Reverse(*jobs));
    let mut bytes = 0;
    let names = domains.into_iter().map(|(domain, _)| domain.to_string());
    let fits = |name: &String| {
        bytes += name.len() + 4;
        bytes <= MAX_QUERY_BYTES
    };
    names.take_while(fits).collect()
}

/// Merges one worker's numbers for a provider into the total. The limit comes from the worker with
/// the most mail.
fn merge(providers: &mut HashMap<String, ProviderTraffic>, report: ProviderTraffic) {
    let Some(known) = providers.get_mut(&report.provider) else {
        providers.insert(report.provider.clone(), report);
        return;
    };
    if report.waiting > known.waiting {
        (known.limit, known.detail) = (report.limit, report.detail);
        known.warm_up_per_day = report.warm_up_per_day;
        known.warm_up_bulk_per_day = report.warm_up_bulk_per_day;
    }
    known.limited_domains.extend(report.limited_domains);
    known.waiting += report.waiting;
    known.connections += report.connections;
    if order(report.delivered_at) > order(known.delivered_at) {
        known.delivered_at = report.delivered_at;
    }
    if order(report.failed_at) > order(known.failed_at) {
        known.failed_at = report.failed_at;
        known.failure = report.failure;
        known.is_unreachable = report.is_unreachable;
    }
}

fn order(time: Option<prost_types::Timestamp>) -> Option<(i64, i32)> {
    time.map(|time| (time.seconds, time.nanos))
}

/// A sending domain that the provider limits, with its limit. With a `tenant`, only one of that tenant.
pub(super) fn limited_domain<'a>(
    provider: &'a ProviderTraffic,
    tenant: Option<&str>,
) -> Option<&'a str> {
    let mut domains = provider.limited_domains.iter();
    let found = domains.find(|domain| tenant.is_none_or(|tenant| tenant == domain.tenant));
    found.map(|domain| domain.detail.as_str())
}

/// Whether the last attempt for the provider failed.
pub(super) fn has_failed_last(provider: &ProviderTraffic) -> bool {
    order(provider.failed_at) > order(provider.delivered_at)
}

/// The limit that the last failure indicates: no connection, or refused mail.
///
/// A connection can fail before any job is deferred. No failure is recorded then, and the provider has refused nothing.
pub(super) fn refusal(provider: &ProviderTraffic) -> Limit {
    match provider.is_unreachable || provider.failed_at.is_none() {
        true => Limit::CircuitBreaker,
        false => Limit::Provider,
    }
}

#[cfg(test)]
impl Snapshot {
    /// An empty snapshot with this many workers.
    pub(super) fn of_workers(workers: usize) -> Self {
        Self {
            taken_at: Instant::now(),
            as_of: Timestamp::UNIX_EPOCH,
            took: Duration::ZERO,
            waiting: HashMap::new(),
            reports: WorkerReports {
                workers,
                ..WorkerReports::default()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_refresh_falls_back_to_the_last_snapshot() {
        let (snapshots, last) = watch::channel(None);
        let wanted = Arc::new(Notify::new());
        let overview = Overview { last, wanted };
        let show = |workers| {
            let snapshot = Arc::new(Snapshot::of_workers(workers));
            snapshots.send_replace(Some(Ok(snapshot)));
        };
        let shown = async || {
            let asked = Instant::now();
            let snapshot = overview.current().await.unwrap();
            (snapshot.reports.workers, asked.elapsed())
        };
        show(1);
        assert_eq!(shown().await, (1, Duration::ZERO));
        tokio::time::advance(MIN_FRESH_TIME).await;
        assert_eq!(shown().await, (1, REFRESH_TIMEOUT), "nobody takes another");
        let taking = async {
            overview.wanted.notified().await;
            show(2);
        };
        let (found, ()) = tokio::join!(shown(), taking);
        assert_eq!(found, (2, Duration::ZERO));
    }
}
