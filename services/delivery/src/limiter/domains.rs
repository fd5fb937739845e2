//! Sending domains that a provider limits.
//!
//! Their jobs wait here for a token of the domain, before they go to their site. So they occupy no connection, and
//! delay no other mail. Only a few seconds' worth of jobs wait in memory. The others return to the queue, until
//! they are recalled (ADR 73).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use model::{Class, Job, Provider, Tenant};
use parking_lot::{Mutex, RwLock};
use throttle::{Bottleneck, Limits, Scope, Throttle, Waiter};
use tokio::time::Instant;

/// A domain keeps as many jobs in memory as it sends in this time.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// All domains together keep this many times the share of one.
const SHARES: usize = 4;
/// The longest that a job waits for a token at a time.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a domain is watched after its last refusal, or after its limit has ended.
const WATCHED_FOR: Duration = Duration::from_secs(600);

/// The sending domains that have a limit, or whose mail was refused recently.
pub(crate) struct LimitedDomains {
    throttle: Throttle,
    watched: RwLock<HashMap<Scope, Arc<LimitedDomain>>>,
    /// The jobs of all domains that wait in memory.
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    all: usize,
    by_tenant: HashMap<Option<Tenant>, usize>,
}

impl Waiting {
    /// Counts a job of `tenant`. Returns whether it fits into `room`. A tenant may have twice as many jobs as there
    /// are free places, so it leaves a third of what it finds to the others.
    fn enter(&mut self, tenant: Option<Tenant>, room: usize) -> bool {
        let own = self.by_tenant.entry(tenant).or_default();
        let fits = *own < 2 * room.saturating_sub(self.all);
        *own += 1;
        self.all += 1;
        fits
    }

    fn leave(&mut self, tenant: Option<Tenant>) {
        self.all -= 1;
        if let Entry::Occupied(mut own) = self.by_tenant.entry(tenant) {
            *own.get_mut() -= 1;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}

/// One sending domain at one provider.
pub(crate) struct LimitedDomain {
    scope: Scope,
    state: Mutex<State>,
}

struct State {
    waiting: usize,
    /// Has one more reference for each job that waits for a token, including recalled ones.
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
        Self { throttle, watched: RwLock::default(), waiting: Mutex::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watched.read().is_empty()
    }

    /// Starts to watch a domain, or goes on watching it.
    pub(crate) fn watch(&self, scope: Scope) {
        let mut watched = self.watched.write();
        let now = Instant::now();
        let domain = watched.entry(scope).or_insert_with_key(|scope| {
            let state = State { waiting: 0, asking: Arc::default(), watched_until: now };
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

    /// Waits for a token of `domain` for mail of `class`. Returns `false` if the job must be postponed:
    /// more than the domain's `share` of jobs wait, or the wait took too long.
    pub(crate) async fn admit(&self, domain: &LimitedDomain, class: Class, share: usize) -> bool {
        let rate = self.rate(domain).unwrap_or(f64::INFINITY);
        let room = ((rate * KEPT_FOR.as_secs_f64()) as usize).min(share).max(1);
        let place = Place::take(self, domain, SHARES * share);
        // Transactional mail has room beside a campaign.
        let room = if class == Class::Bulk { room } else { 2 * room };
        place.own < room && place.fits && self.token(domain, class).await
    }

    /// Waits for a token of `domain`, however many jobs wait. Returns `false` if that takes too long.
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

    fn tenant(&self) -> Option<Tenant> {
        match &self.scope {
            Scope::Domain { tenant, .. } => Some(tenant.clone()),
            Scope::Path(_) => None,
        }
    }
}

/// Counts a job as waiting until it is dropped.
struct Place<'a> {
    domains: &'a LimitedDomains,
    domain: &'a LimitedDomain,
    /// The jobs of its domain that came before it.
    own: usize,
    /// Whether its tenant has room for it.
    fits: bool,
}

impl<'a> Place<'a> {
    fn take(domains: &'a LimitedDomains, domain: &'a LimitedDomain, room: usize) -> Self {
        let mut state = domain.state.lock();
        state.waiting += 1;
        let fits = domains.waiting.lock().enter(domain.tenant(), room);
        Self { domains, domain, own: state.waiting - 1, fits }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.domain.state.lock().waiting -= 1;
        self.domains.waiting.lock().leave(self.domain.tenant());
    }
}

struct OneJob(Class);

impl Waiter for OneJob {
    fn next_class(&self) -> Option<Class> {
        Some(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_leaves_room_for_the_others() {
        let mut waiting = Waiting::default();
        for (name, expected) in [("acme", 60), ("globex", 20), ("initech", 7)] {
            let tenant: Tenant = name.parse().unwrap();
            let mut admitted = 0;
            while waiting.enter(Some(tenant.clone()), 90) {
                admitted += 1;
            }
            waiting.leave(Some(tenant));
            assert_eq!(admitted, expected, "{name}");
        }
    }
}
