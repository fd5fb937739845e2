//! Applies changed limits to the sites, and holds back the jobs of sending domains that have a limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::Provider;
use queue::{Cause, Tag};
use throttle::Bottleneck;

use super::Sites;
use crate::job::ActiveJob;
use crate::limiter::Limiter;
use crate::limiter::domains::LimitedDomain;
use crate::site::Site;
use crate::sources::pools::Placement;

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
        self.hold_limited_domains();
    }

    /// Takes the jobs out of the sites whose sending domain has got a limit since they came.
    pub(crate) fn hold_limited_domains(&self) {
        if self.limiter().domains.is_empty() {
            return;
        }
        for site in self.all() {
            for active in site.take(|active| self.limited_domain(site.provider(), active).is_some())
            {
                let route = Arc::clone(&site.route);
                let pool = Arc::clone(&site.pool);
                let published = site.transport.published;
                self.push(Placement { route, pool, published }, active);
            }
        }
    }

    /// The sending domain whose token `active` needs before it may go to a site of `provider`.
    pub(super) fn limited_domain(
        &self,
        provider: &Provider,
        active: &ActiveJob,
    ) -> Option<Arc<LimitedDomain>> {
        let domain = self.limiter().domains.limited(provider, &active.job)?;
        let is_learning = || self.limiter().is_learning(provider);
        (!active.has_domain_token && is_learning()).then_some(domain)
    }

    /// Passes a job to its site once it has a token of its sending domain, or postpones it.
    pub(super) fn hold(
        &self,
        domain: Arc<LimitedDomain>,
        placement: Placement,
        mut active: ActiveJob,
    ) {
        let cause = Cause::Destination(Tag::of(domain.scope()));
        let this = self.clone();
        self.tasks.spawn("wait for a sending domain", async move {
            let must_wait = tokio::select! {
                must_wait = this.wait_for_domain(&domain, cause, &placement, &active) => must_wait,
                () = this.tasks.shutdown().requested() => return active.give_back().await,
            };
            if let Some(cause) = must_wait {
                return this.postpone(active, cause);
            }
            active.occupancy.proceed();
            // The job must not leave from a source that its pool has lost during the wait.
            if placement.pool.revision < this.pools_revision.load(Ordering::Relaxed) {
                return this.postpone(active, Cause::Turn);
            }
            active.has_domain_token = true;
            this.push(placement, active);
        });
    }

    /// Waits for a token. Returns a cause if the job must wait in the queue instead, or has ended.
    async fn wait_for_domain(
        &self,
        domain: &LimitedDomain,
        cause: Cause,
        placement: &Placement,
        active: &ActiveJob,
    ) -> Option<Cause> {
        let job = &*active.job;
        let screen = &self.sender.screen;
        while screen.screen(job).is_none() && active.occupancy.wait_for(&job.tenant, cause) {
            let has_token = self.limiter().domains.token(domain, job.class).await;
            let suspension =
                screen.orders.current().suspension_of(job, Some(placement.route.provider()));
            if has_token || suspension.is_some() {
                return suspension;
            }
        }
        Some(cause)
    }

    /// Whether all working sources of the site have used up a cap. That can last for a day.
    pub(super) fn is_capped(&self, site: &Site) -> bool {
        let mut working = site.sources.iter().filter(|source| source.outlet.works());
        working.all(|source| matches!(self.bottleneck(source), Some(Bottleneck::Cap(..))))
    }
}
