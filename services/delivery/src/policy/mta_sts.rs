//! Finds the MTA-STS policy of a domain, and decides when to fetch it (RFC 8461 sections 3.3 and 5.1).
//!
//! Invariants:
//!
//! - A cached policy applies until it expires or a valid one replaces it. Neither DNS nor a failed fetch removes it.
//! - A fetch has its own task. Jobs wait for it in the worker only during its first [`HOLD`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use model::{Clock, Domain, Timestamp};
use parking_lot::Mutex;
use routing::{Route, StsMode, StsPolicy, StsRecord, registered_domain};
use runtime::Tasks;
use telemetry::{Counter, Metrics};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::fetch::Fetcher;
use super::store::{Cached, Store};
use crate::cache::{Cache, Expiry};
use crate::metrics::tls::STS_FETCHES;

/// How long after the start of a fetch its domain's jobs may wait for it in the worker.
const HOLD: Duration = Duration::from_secs(2);
/// The minimum interval between fetches for the same policy id.
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// The TTL and capacity of the cache of fetch attempts. While a failure is cached, no job waits for
/// the retry.
const MEMORY: Duration = Duration::from_secs(3600);
const MAX_REMEMBERED: usize = 20_000;
/// The limits on concurrent fetches: in total, per registered domain, and for background refreshes.
const MAX_FETCHES: usize = 256;
const MAX_FETCHES_PER_OWNER: usize = 16;
const MAX_REFRESHES: usize = 16;
/// A policy is refreshed after half of its lifetime, and at least this often.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(86_400);
/// It is refreshed for this many intervals after its last use.
const IDLE_REFRESHES: u32 = 35;
/// The interval between scans for policies to refresh, and how much each stored record adds to it.
const SWEEP_PAUSE: Duration = Duration::from_secs(2);
const SWEEP_PAUSE_PER_POLICY: Duration = Duration::from_millis(1);

/// What is known about a domain's policy.
#[derive(Default)]
pub(super) struct Discovery {
    /// The cached policy, unless it has expired.
    cached: Option<Arc<Cached>>,
    /// Whether a new policy is announced, and will soon be known.
    pub(super) is_fetching: bool,
    /// Why the policy could not be discovered, if that failed.
    pub(super) failure: Option<Arc<str>>,
}

impl Discovery {
    /// The policy that applies, unless the domain has none or has withdrawn it.
    pub(super) fn policy(&self) -> Option<&StsPolicy> {
        let policy = &self.cached.as_ref()?.policy;
        (policy.mode != StsMode::None).then_some(policy)
    }

    /// Whether the policy is enforced, and allows no MX host of `route`.
    pub(super) fn forbids(&self, route: &Route) -> bool {
        self.policy().is_some_and(|policy| {
            let mut mx_hosts = route.mx_hosts().iter();
            policy.mode == StsMode::Enforce && !mx_hosts.any(|one| policy.allows(&one.host))
        })
    }
}

/// A fetch in progress.
#[derive(Clone)]
struct Running {
    started: Instant,
    /// Closes when the fetch has ended.
    end: watch::Receiver<()>,
}

/// The last fetch of this worker for a domain.
#[derive(Clone)]
struct Attempt {
    id: Arc<str>,
    ended: Instant,
    failure: Option<Arc<str>>,
}

/// Why a policy is fetched.
enum Purpose {
    /// DNS announces this id, and the cache lacks it.
    Announced(Arc<str>),
    /// A cached policy is refreshed regardless of DNS (section 10.2). The timestamp is its last
    /// use.
    Refresh(Arc<Cached>, Timestamp),
}

pub(super) struct MtaSts {
    fetcher: Fetcher,
    store: Store,
    running: Mutex<HashMap<Domain, Running>>,
    attempts: Cache<Domain, Attempt>,
    fetches: Counter,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

impl MtaSts {
    /// Starts to refresh the policies in `store`.
    pub(super) fn start(
        fetcher: Fetcher,
        store: Store,
        metrics: &Metrics,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            fetcher,
            store,
            running: Mutex::default(),
            attempts: Cache::new(MAX_REMEMBERED, Expiry::TimeToLive(MEMORY)),
            fetches: metrics.counter(&STS_FETCHES),
            clock: Arc::clone(clock),
            tasks: tasks.clone(),
        });
        tasks.spawn_until_shutdown("refresh MTA-STS policies", Arc::clone(&this).refresh_all());
        this
    }

    /// The policy of `domain`. If `is_in_doubt` about a cached one, its id is looked up again.
    pub(super) async fn discover(
        self: &Arc<Self>,
        domain: &Domain,
        is_in_doubt: bool,
    ) -> Discovery {
        let routing = &self.fetcher.routing;
        if is_in_doubt && self.valid(domain).is_some() {
            routing.invalidate_sts_record(domain).await;
        }
        let record = routing.sts_record(domain).await;
        let mut found = Discovery { cached: self.valid(domain), ..Discovery::default() };
        match (record, &found.cached) {
            (StsRecord::Id(id), cached) if cached.as_ref().is_none_or(|cached| cached.id != id) => {
                return Box::pin(self.announced(domain, id, found)).await;
            }
            (_, Some(cached)) => {
                let now = self.clock.now();
                if cached.used_at + refresh_interval(cached) <= now {
                    self.begin(domain, Purpose::Refresh(Arc::clone(cached), now));
                }
            }
            (StsRecord::Unanswered, None) => {
                found.failure = Some(format!("DNS gave no response for _mta-sts.{domain}").into());
            }
            (_, None) => {}
        }
        found
    }

    /// Fetches the policy with a new `id`, unless this worker has just tried that.
    async fn announced(
        self: &Arc<Self>,
        domain: &Domain,
        id: Arc<str>,
        found: Discovery,
    ) -> Discovery {
        let last_attempt = || self.attempts.get(domain).filter(|last| last.id == id);
        match last_attempt() {
            Some(Attempt { failure: Some(failure), ended, .. }) => {
                if ended.elapsed() >= RETRY_DELAY {
                    self.begin(domain, Purpose::Announced(Arc::clone(&id)));
                }
                return Discovery { failure: Some(failure), ..found };
            }
            // Another worker has since stored a different id, so the workers' resolvers disagree.
            Some(last) if found.cached.is_some() && last.ended.elapsed() < RETRY_DELAY => {
                return found;
            }
            Some(_) | None => {}
        }
        if let Some(Running { started, mut end }) =
            self.begin(domain, Purpose::Announced(Arc::clone(&id)))
        {
            let _ = timeout_at(started + HOLD, end.changed()).await;
        }
        let cached = self.valid(domain);
        let failure = last_attempt().and_then(|last| last.failure);
        let is_known = cached.as_ref().is_some_and(|cached| cached.id == id);
        Discovery { is_fetching: !is_known && failure.is_none(), cached, failure }
    }

    /// Whether `domain` is known to have an enforced policy. Does not query DNS.
    pub(super) fn is_enforced(&self, domain: &Domain) -> bool {
        (self.valid(domain)).is_some_and(|cached| cached.policy.mode == StsMode::Enforce)
    }

    fn valid(&self, domain: &Domain) -> Option<Arc<Cached>> {
        self.store.get(domain).filter(|cached| cached.is_valid(self.clock.now()))
    }

    /// Starts a fetch, or returns the one that runs for `domain`. `None` if too many run.
    fn begin(self: &Arc<Self>, domain: &Domain, purpose: Purpose) -> Option<Running> {
        let mut running = self.running.lock();
        running.retain(|_, fetch| fetch.end.has_changed().is_ok());
        if let Some(fetch) = running.get(domain) {
            return Some(fetch.clone());
        }
        let owner = registered_domain(domain);
        let owners = running.keys().filter(|other| registered_domain(other) == owner);
        if running.len() >= MAX_FETCHES || owners.count() >= MAX_FETCHES_PER_OWNER {
            return None;
        }
        let (open, end) = watch::channel(());
        let fetch = Running { started: Instant::now(), end };
        running.insert(domain.clone(), fetch.clone());
        let this = Arc::clone(self);
        let domain = domain.clone();
        let fetching = async move {
            this.fetch(&domain, purpose).await;
            drop(open);
        };
        let until = self.tasks.shutdown().token();
        self.tasks.spawn("fetch an MTA-STS policy", until.run_until_cancelled_owned(fetching));
        Some(fetch)
    }

    async fn fetch(&self, domain: &Domain, purpose: Purpose) {
        let tried_at = self.clock.now();
        let (id, used_at, kind) = match purpose {
            Purpose::Announced(id) => (id, tried_at, "new"),
            Purpose::Refresh(seen, used_at) => {
                let claimed = Cached { tried_at, used_at, ..Cached::clone(&seen) };
                if !self.store.claim(domain, &seen, claimed).await {
                    return;
                }
                (Arc::clone(&seen.id), used_at, "refresh")
            }
        };
        let failure = match self.fetcher.fetch(domain).await {
            Ok(policy) => {
                tracing::debug!(%domain, mode = ?policy.mode, "MTA-STS policy fetched");
                let id = Arc::clone(&id);
                let fetched_at = self.clock.now();
                self.store.put(domain, Cached { id, policy, fetched_at, tried_at, used_at }).await;
                None
            }
            Err(failure) => {
                tracing::info!(%domain, kind, failure, "MTA-STS policy not fetched");
                Some(Arc::from(failure))
            }
        };
        self.fetches.add(1, &[kind, if failure.is_none() { "fetched" } else { "failed" }]);
        let ended = Instant::now();
        self.attempts.insert(domain.clone(), Attempt { id, ended, failure });
    }

    /// Refreshes policies before they expire, also while no mail needs them.
    async fn refresh_all(self: Arc<Self>) {
        loop {
            let now = self.clock.now();
            let (count, due) = self.store.sweep(now, |cached| is_due(cached, now));
            let refreshing = futures_util::stream::iter(due)
                .for_each_concurrent(MAX_REFRESHES, |due| self.refresh(due));
            refreshing.await;
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            tokio::time::sleep(SWEEP_PAUSE + SWEEP_PAUSE_PER_POLICY * count).await;
        }
    }

    async fn refresh(self: &Arc<Self>, (domain, cached): (Domain, Arc<Cached>)) {
        let used_at = cached.used_at;
        if let Some(mut fetch) = self.begin(&domain, Purpose::Refresh(cached, used_at)) {
            let _ = fetch.end.changed().await;
        }
    }
}

fn refresh_interval(cached: &Cached) -> Duration {
    MAX_REFRESH_INTERVAL.min(cached.lifetime() / 2)
}

/// Whether to refresh a policy in the background. A failed refresh is retried several times before
/// the policy expires.
fn is_due(cached: &Cached, now: Timestamp) -> bool {
    let interval = refresh_interval(cached);
    let has_failed = cached.tried_at > cached.fetched_at;
    cached.is_valid(now)
        && now < cached.used_at + interval * IDLE_REFRESHES
        && if has_failed {
            cached.tried_at + RETRY_DELAY.max(interval / 8) <= now
        } else {
            cached.fetched_at + interval <= now
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_in_use_is_refreshed_daily_and_more_often_after_a_failure() {
        let hour = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let week = StsPolicy::parse(b"version: STSv1\nmode: enforce\nmx: a.test\nmax_age: 604800")
            .unwrap();
        let due = |used, fetched, tried, now| {
            let used_at = hour(used);
            let fetched_at = hour(fetched);
            let tried_at = hour(tried);
            let id = "1".into();
            let policy = week.clone();
            is_due(&Cached { id, policy, fetched_at, tried_at, used_at }, hour(now))
        };
        assert_eq!([due(0, 0, 0, 23), due(0, 0, 0, 24)], [false, true]);
        assert_eq!([due(0, 0, 24, 26), due(0, 0, 24, 27)], [false, true]);
        assert!(!due(0, 0, 24, 168), "expired");
        assert_eq!([due(0, 800, 800, 824), due(0, 824, 824, 848)], [true, false]);
    }
}
