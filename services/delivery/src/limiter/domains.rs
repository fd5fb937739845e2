//! Sending domains that a provider limits.
//!
//! Their jobs wait here for a token of the domain, before they go to their site. So they occupy no connection, and
//! delay no other mail. Only a few seconds' worth of jobs wait in memory. The others wait in the queue
//! (ADR 90).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use model::{Class, Job, Provider};
use parking_lot::{Mutex, RwLock};
use throttle::{Bottleneck, Limits, Scope, Throttle, Waiter};
use tokio::time::Instant;

/// The longest that a job waits for a token at a time.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a domain is watched after its last refusal, or after its limit has ended.
const WATCHED_FOR: Duration = Duration::from_secs(600);

/// The sending domains that have a limit, or whose mail was refused recently.
pub(crate) struct LimitedDomains {
    throttle: Throttle,
    watched: RwLock<HashMap<Scope, Arc<LimitedDomain>>>,
}

/// One sending domain at one provider.
pub(crate) struct LimitedDomain {
    scope: Scope,
    state: Mutex<State>,
}

struct State {
    /// Has one more reference for each job that waits for a token.
    asking: Arc<()>,
    watched_until: Instant,
}

/// The scope of the sending domain of `job`, unless it has the null sender.
pub(crate) fn scope_of(provider: &Provider, job: &Job) -> Option<Scope> {
    Some(Scope::Domain {
        provider: provider.clone(),
        tenant: job.tenant.clone(),
        domain: job.sender.as_ref()?.domain().clone(),
    })
}

impl LimitedDomains {
    pub(super) fn new(throttle: Throttle) -> Self {
        Self { throttle, watched: RwLock::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watched.read().is_empty()
    }

    /// Starts to watch a domain, or goes on watching it.
    pub(crate) fn watch(&self, scope: Scope) {
        let mut watched = self.watched.write();
        let now = Instant::now();
        let domain = watched.entry(scope).or_insert_with_key(|scope| {
            let state = State { asking: Arc::default(), watched_until: now };
            Arc::new(LimitedDomain { scope: scope.clone(), state: Mutex::new(state) })
        });
        domain.state.lock().watched_until = now + WATCHED_FOR;
    }

    /// The scope of the sending domain of `job`, if it is watched.
    pub(crate) fn watched(&self, provider: &Provider, job: &Job) -> Option<Scope> {
        self.get(provider, job).map(|domain| domain.scope.clone())
    }

    /// The sending domain of `job`, if `provider` limits it.
    pub(crate) fn limited(&self, provider: &Provider, job: &Job) -> Option<Arc<LimitedDomain>> {
        self.get(provider, job).filter(|domain| self.rate(domain).is_some())
    }

    /// Waits for a token of `domain`. Returns `false` if that takes too long.
    pub(crate) async fn token(&self, domain: &LimitedDomain, class: Class) -> bool {
        let _asking = Arc::clone(&domain.state.lock().asking);
        let limits = Limits::of_domain();
        let waiter: Arc<dyn Waiter> = Arc::new(OneJob(class));
        let token = self.throttle.token(domain.scope.clone(), &limits, &waiter);
        tokio::time::timeout(TOKEN_TIMEOUT, token).await.is_ok()
    }

    /// The domains whose mail waits in this worker, each with its limit.
    pub(crate) fn bottlenecks(&self) -> Vec<(Scope, Bottleneck)> {
        let watched = self.watched.read();
        let has_mail =
            |domain: &&Arc<LimitedDomain>| Arc::strong_count(&domain.state.lock().asking) > 1;
        let bottleneck = |domain: &Arc<LimitedDomain>| {
            let rate = || self.rate(domain).map(Bottleneck::LearnedRate);
            let bottleneck = self.throttle.bottleneck(domain.scope.clone()).or_else(rate)?;
            Some((domain.scope.clone(), bottleneck))
        };
        watched.values().filter(has_mail).filter_map(bottleneck).collect()
    }

    pub(super) fn remove_unused(&self) {
        let is_used = |domain: &LimitedDomain| domain.state.lock().watched_until > Instant::now();
        self.watched.write().retain(|_, domain| is_used(domain));
    }

    fn get(&self, provider: &Provider, job: &Job) -> Option<Arc<LimitedDomain>> {
        let watched = Some(self.watched.read()).filter(|watched| !watched.is_empty())?;
        watched.get(&scope_of(provider, job)?).cloned()
    }

    fn rate(&self, domain: &LimitedDomain) -> Option<f64> {
        self.throttle.rate(domain.scope.clone(), &Limits::of_domain())
    }
}

impl LimitedDomain {
    pub(crate) fn scope(&self) -> &Scope {
        &self.scope
    }
}

struct OneJob(Class);

impl Waiter for OneJob {
    fn next_class(&self) -> Option<Class> {
        Some(self.0)
    }
}
