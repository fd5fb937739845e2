//! Applies changed limits to the sites, and holds back the jobs of rate-limited tenant scopes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use model::Provider;
use queue::{Tag, WaitReason};
use throttle::Bottleneck;
use tokio::time::sleep;

use super::Sites;
use crate::job::ActiveJob;
use crate::job::scopes::ScopeKind;
use crate::limiter::Limiter;
use crate::limiter::tenant_scopes::TenantScope;
use crate::site::Site;
use crate::sources::pools::Placement;

/// After this long, a held job returns to its waitlist. It is then routed again, because its MX hosts may have changed.
const MAX_HOLD: Duration = Duration::from_secs(600);

impl Sites {
    pub(crate) fn limiter(&self) -> &Arc<Limiter> {
        &self.sender.limiter
    }

    /// Puts changed limits in force. To be called once a second.
    pub(crate) fn apply_limits(&self) {
        for source in self.all().iter().flat_map(|site| &site.sources) {
            let limits = self.limiter().of(&source.path);
            if source.set_limits(limits) {
                self.sender.throttle.update(&source.path, &limits);
            }
        }
        self.hold_limited_mail();
    }

    /// Removes from the sites those jobs whose scope became rate-limited after they were queued.
    pub(crate) fn hold_limited_mail(&self) {
        if self.limiter().tenant_scopes.is_empty() {
            return;
        }
        for site in self.all() {
            for active in site.take(|active| self.limited_scope(site.provider(), active).is_some())
            {
                let route = Arc::clone(&site.route);
                let pool = Arc::clone(&site.pool);
                let published = site.transport.published;
                self.push(Placement { route, pool, published }, active);
            }
        }
    }

    /// The scope whose token `active` needs next, before it may go to a site of `provider`.
    pub(super) fn limited_scope(
        &self,
        provider: &Provider,
        active: &ActiveJob,
    ) -> Option<(ScopeKind, Arc<TenantScope>)> {
        let limiter = self.limiter();
        let limited = limiter.tenant_scopes.limited(provider, &active.job, active.passed_scope);
        limited.filter(|_| limiter.is_learning(provider))
    }

    /// Passes a job on once it has a token of its scope, or postpones it.
    pub(super) fn hold(
        &self,
        (kind, limited): (ScopeKind, Arc<TenantScope>),
        placement: Placement,
        mut active: ActiveJob,
    ) {
        let cause = WaitReason::Destination(Tag::of(limited.scope()));
        let this = self.clone();
        self.tasks.spawn("wait for a tenant's limit", async move {
            let must_wait = tokio::select! {
                must_wait = this.wait_for_token(&limited, cause, &placement, &active) => must_wait,
                () = sleep(MAX_HOLD) => Some(cause),
                () = this.tasks.shutdown().requested() => return active.give_back().await,
            };
            if let Some(cause) = must_wait {
                return this.postpone(active, cause);
            }
            active.window_permit.proceed();
            // The job must not leave from a source that its pool has lost during the wait.
            if placement.pool.revision < this.pools_revision.load(Ordering::Relaxed) {
                return this.postpone(active, WaitReason::Turn);
            }
            active.passed_scope = Some(kind);
            this.push(placement, active);
        });
    }

    /// Waits for a token. Returns a cause if the job must wait in the queue instead, or has ended.
    async fn wait_for_token(
        &self,
        limited: &TenantScope,
        cause: WaitReason,
        placement: &Placement,
        active: &ActiveJob,
    ) -> Option<WaitReason> {
        let job = &*active.job;
        let screen = &self.sender.screen;
        while screen.screen(job).is_none() && active.window_permit.wait_for(&job.tenant, cause) {
            let has_token = self.limiter().tenant_scopes.token(limited, job).await;
            let suspension =
                screen.rules.current().suspension_of(job, Some(placement.route.provider()));
            if has_token || suspension.is_some() {
                return suspension;
            }
            let is_learning = self.limiter().is_learning(placement.route.provider());
            if !is_learning || placement.pool.fallback_for(job, self.sender.clock.now()).is_some() {
                return Some(WaitReason::Turn);
            }
        }
        Some(cause)
    }

    /// Whether all working sources of the site have used up a cap, or are paused. That can last for days.
    pub(super) fn is_closed(&self, site: &Site) -> bool {
        let mut working = site.sources.iter().filter(|source| source.active_source.works());
        working.all(|source| {
            matches!(self.bottleneck(source), Some(Bottleneck::Cap(..) | Bottleneck::Pause(_)))
        })
    }
}
