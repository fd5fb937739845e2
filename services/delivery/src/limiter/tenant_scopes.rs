//! Tenant scopes: the campaigns, sending domains and recipient domains of a tenant that a provider
//! rate-limits or blocks.
//!
//! Their jobs wait here for a token of the scope, before they go to their site. So they occupy no connection, and
//! delay no other mail. Only a few seconds' worth of jobs wait in memory. The others wait in the queue
//! (ADR 90).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fair_queue::Flow;
use model::{Class, Job, Provider, Timestamp};
use parking_lot::{Mutex, RwLock};
use throttle::{Answer, Bottleneck, Limits, Scope, Throttle, Waiter};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::job::scopes::ScopeKind;

/// The longest that a job waits for a token at a time.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a scope is watched after its last refusal, or after its limit has ended.
const WATCHED_FOR: Duration = Duration::from_secs(600);

/// The scopes that have a limit, or whose mail was refused recently.
pub(crate) struct TenantScopes {
    throttle: Throttle,
    watched: RwLock<HashMap<Scope, Arc<TenantScope>>>,
    /// Notified when a refusal leaves a scope with a limit.
    pub(crate) limit_found: Notify,
}

/// The state of one tenant scope at one provider.
pub(crate) struct TenantScope {
    scope: Scope,
    state: Mutex<State>,
}

struct State {
    /// Has one more reference for each job that waits for a token.
    asking: Arc<()>,
    watched_until: Instant,
}

impl TenantScopes {
    pub(super) fn new(throttle: Throttle) -> Self {
        Self { throttle, watched: RwLock::default(), limit_found: Notify::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watched.read().is_empty()
    }

    /// Starts to watch a scope, or goes on watching it.
    pub(super) fn watch(&self, scope: Scope) {
        let mut watched = self.watched.write();
        let now = Instant::now();
        let entry = watched.entry(scope).or_insert_with_key(|scope| {
            let state = State { asking: Arc::default(), watched_until: now };
            Arc::new(TenantScope { scope: scope.clone(), state: Mutex::new(state) })
        });
        entry.state.lock().watched_until = now + WATCHED_FOR;
    }

    /// Learns from a `refusal` that applies to `scope`. `began` is the start of the refused
    /// attempt.
    pub(crate) async fn record_refusal(&self, scope: Scope, refusal: Answer<'_>, began: Timestamp) {
        self.watch(scope.clone());
        self.throttle.record(scope.clone(), &Limits::until_refused(), refusal, began).await;
        if self.rate(&scope).is_some() {
            self.limit_found.notify_one();
        }
    }

    /// Passes any other `answer` for `job` to those of its scopes that are watched.
    pub(crate) async fn record(
        &self,
        provider: &Provider,
        job: &Job,
        answer: Answer<'_>,
        began: Timestamp,
    ) {
        for (_, watched) in self.watched(provider, job) {
            self.throttle
                .record(watched.scope.clone(), &Limits::until_refused(), answer, began)
                .await;
        }
    }

    /// Whether `provider` blocks one of the job's scopes.
    pub(crate) fn is_blocked(&self, provider: &Provider, job: &Job) -> bool {
        let mut watched = self.watched(provider, job).into_iter();
        watched.any(|(_, one)| self.throttle.is_blocked(one.scope.clone()))
    }

    /// The job's next scope after `passed` that `provider` rate-limits. A scope that was already
    /// passed is returned again if it is now paused.
    pub(crate) fn limited(
        &self,
        provider: &Provider,
        job: &Job,
        passed: Option<ScopeKind>,
    ) -> Option<(ScopeKind, Arc<TenantScope>)> {
        let mut watched = self.watched(provider, job).into_iter();
        watched.find(|(kind, one)| {
            if Some(*kind) > passed {
                self.rate(&one.scope).is_some()
            } else {
                self.throttle.is_paused(&one.scope, job.class)
            }
        })
    }

    /// Waits for a token of `limited` for `job`. Returns `false` if that takes too long.
    pub(crate) async fn token(&self, limited: &TenantScope, job: &Job) -> bool {
        let _asking = Arc::clone(&limited.state.lock().asking);
        let limits = Limits::until_refused();
        // Domains that have refused mail lately yield to the others, so that probes try those first.
        let domain = ScopeKind::RecipientDomain.of(limited.scope.provider(), job);
        let is_proven = domain.is_none_or(|domain| !self.watched.read().contains_key(&domain));
        let waiter: Arc<dyn Waiter> =
            Arc::new(OneJob(Flow { is_proven, ..Flow::of_class(job.class) }));
        let token = self.throttle.token(limited.scope.clone(), &limits, &waiter);
        tokio::time::timeout(TOKEN_TIMEOUT, token).await.is_ok()
    }

    /// The scopes whose mail waits in this worker, each with its limit.
    pub(crate) fn bottlenecks(&self) -> Vec<(Scope, Bottleneck)> {
        let watched = self.watched.read();
        let has_mail = |one: &&Arc<TenantScope>| Arc::strong_count(&one.state.lock().asking) > 1;
        let bottleneck = |one: &Arc<TenantScope>| {
            let rate = || self.rate(&one.scope).map(Bottleneck::LearnedRate);
            let bottleneck = self.throttle.bottleneck(one.scope.clone()).or_else(rate)?;
            Some((one.scope.clone(), bottleneck))
        };
        watched.values().filter(has_mail).filter_map(bottleneck).collect()
    }

    pub(super) fn remove_unused(&self) {
        let is_used = |one: &TenantScope| one.state.lock().watched_until > Instant::now();
        self.watched.write().retain(|_, one| is_used(one));
    }

    fn watched(&self, provider: &Provider, job: &Job) -> Vec<(ScopeKind, Arc<TenantScope>)> {
        let watched = self.watched.read();
        if watched.is_empty() {
            return Vec::new();
        }
        let find =
            |kind: ScopeKind| Some((kind, Arc::clone(watched.get(&kind.of(provider, job)?)?)));
        ScopeKind::ALL.into_iter().filter_map(find).collect()
    }

    fn rate(&self, scope: &Scope) -> Option<f64> {
        self.throttle.rate(scope.clone(), &Limits::until_refused())
    }
}

impl TenantScope {
    pub(crate) fn scope(&self) -> &Scope {
        &self.scope
    }
}

struct OneJob(Flow);

impl Waiter for OneJob {
    fn next_class(&self) -> Option<Class> {
        Some(self.0.class)
    }

    fn flow(&self) -> Flow {
        self.0.clone()
    }
}
