//! All sites of a worker: opens their sessions, postpones their jobs, and removes sites without work.

mod limits;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use queue::WaitReason;
use runtime::Tasks;
use throttle::{Bottleneck, Waiter as _};

use crate::config::{Config, Transport, TransportTable};
use crate::connect::waits::Waits;
use crate::job::ActiveJob;
use crate::judge::Judge;
use crate::metrics::DeliveryMetrics;
use crate::session::sender::Sender;
use crate::session::{self, open};
use crate::site::Site;
use crate::site::claim::SiteSource;
use crate::site::misnamed::MisnamedProviders;
use crate::site::session_count::SessionState;
use crate::sources::active_source::ActiveSource;
use crate::sources::pools::{ActivePool, Placement, Pools};

/// A site is large if its jobs would take more than 1/`LARGE_PART` of the window.
const LARGE_PART: usize = 80;

/// Mail to the same hosts that is sent the same way, from the same pool, shares a site.
type ByKey = HashMap<(routing::Site, Transport, Arc<ActivePool>), Arc<Site>>;

/// Every site; cheap to clone.
#[derive(Clone)]
pub(crate) struct Sites {
    by_key: Arc<Mutex<ByKey>>,
    /// The revision of the pools at the last call of [`Self::take_misplaced`].
    pools_revision: Arc<AtomicU64>,
    transport: Arc<TransportTable>,
    misnamed: Arc<MisnamedProviders>,
    /// The most jobs that the worker has in progress.
    window: usize,
    sender: Arc<Sender>,
    tasks: Tasks,
}

impl Sites {
    pub(crate) fn new(config: &Config, sender: Arc<Sender>, tasks: Tasks) -> Self {
        Self {
            by_key: Arc::default(),
            pools_revision: Arc::default(),
            transport: Arc::new(config.transport.clone()),
            misnamed: Arc::new(MisnamedProviders::among(config.named_providers())),
            window: config.window,
            sender,
            tasks,
        }
    }

    /// What the connections that are being opened wait for.
    pub(crate) fn waits(&self) -> &Waits {
        &self.sender.waits
    }

    /// Queues a job for the site of `placement`, and opens one more connection if the site needs it. At shutdown the job goes
    /// back to the queue.
    pub(crate) fn push(&self, placement: Placement, active: ActiveJob) {
        let Placement { route, pool, published } = &placement;
        self.sender.hosted_refusals.record_job(&active.job.tenant);
        self.misnamed.check(active.job.destination(), route.provider());
        if let Some(limited) = self.limited_scope(route.provider(), &active) {
            return self.hold(limited, placement, active);
        }
        let mut by_key = self.lock();
        if self.tasks.shutdown().is_requested() {
            self.tasks.spawn("give back", active.give_back());
            return;
        }
        let transport = self.transport.of(route.provider(), &active.job, *published);
        let site = by_key
            .entry((route.site().clone(), transport, Arc::clone(pool)))
            .or_insert_with(|| Arc::new(self.site(placement, transport)));
        if let Some(cause) = site.overflow_reason(&active) {
            return self.postpone(active, cause);
        }
        site.push_back(active);
        if self.try_add_session(site) {
            self.open_session(Arc::clone(site));
        }
    }

    /// Moves the jobs that slow sites cannot keep to their waitlists. To be called once a second.
    pub(crate) fn shed(&self) {
        for (active, cause) in self.all().iter().flat_map(|site| site.shed(self.is_closed(site))) {
            self.postpone(active, cause);
        }
    }

    /// Puts a job on the waitlist for `cause`, in the background. Ends it instead if it was cancelled while it waited
    /// here, because the review for that may be over.
    pub(crate) fn postpone(&self, active: ActiveJob, cause: WaitReason) {
        if let Some(judgement) = self.sender.screen.screen(&active.job) {
            self.sender.settle(active, judgement);
            return;
        }
        let settler = Arc::clone(&self.sender.settler);
        self.tasks.spawn("postpone", async move { settler.postpone(active, cause).await });
    }

    /// The metrics recorder that all sites share.
    pub(crate) fn metrics(&self) -> &DeliveryMetrics {
        &self.sender.settler.metrics
    }

    pub(crate) fn all(&self) -> Vec<Arc<Site>> {
        self.lock().values().map(Arc::clone).collect()
    }

    /// The limit that delays mail from `source`. All workers share it.
    pub(crate) fn bottleneck(&self, source: &SiteSource) -> Option<Bottleneck> {
        self.sender.throttle.bottleneck(&source.path)
    }

    /// Ends or postpones the waiting jobs that operators have cancelled or suspended since they came.
    pub(crate) fn apply_rules(&self) {
        let rules = self.sender.screen.rules.current();
        if rules.is_empty() {
            return;
        }
        for site in self.all() {
            let provider = site.provider();
            for active in site.take(|active| rules.cancels(&active.job)) {
                let cancelled = Judge::cancelled(&active.job, self.sender.clock.now());
                self.sender.settle(active, Box::new(cancelled));
            }
            let suspension = |active: &ActiveJob| rules.suspension_of(&active.job, Some(provider));
            for active in site.take(|active| suspension(active).is_some()) {
                let cause = suspension(&active).unwrap_or(WaitReason::Turn);
                self.postpone(active, cause);
            }
        }
    }

    /// Removes the waiting jobs that must be screened and placed again: the pools have changed, their fallback is due
    /// or down, or their site may not send and they have ended or may have other MX hosts by now.
    pub(crate) fn take_misplaced(&self, pools: &Pools) -> Vec<ActiveJob> {
        self.pools_revision.store(pools.revision, Ordering::Relaxed);
        let now = self.sender.clock.now();
        let mut misplaced = Vec::new();
        for site in self.all() {
            let pool = &site.pool;
            let is_down = site.pool.is_down();
            let is_stopped = is_down || self.is_closed(&site) || site.is_failing();
            if pool.revision != pools.revision
                || is_down && pool.is_fallback()
                || is_stopped && site.take_route_check()
            {
                misplaced.extend(site.take_all());
            } else if is_stopped || pool.has_fallback() {
                misplaced.extend(site.take(|ActiveJob { job, .. }| {
                    pool.fallback_for(job, now).is_some()
                        || is_stopped && self.sender.screen.screen(job).is_some()
                }));
            }
        }
        misplaced
    }

    /// Removes the sites without work.
    pub(crate) fn remove_unused(&self) {
        self.lock().retain(|_, site| !site.is_unused());
    }

    /// Opens a session for each site that needs one more, for example because its pause after a failure is over.
    pub(crate) fn open_sessions(&self) {
        for site in self.lock().values().filter(|site| self.try_add_session(site)) {
            self.open_session(Arc::clone(site));
        }
    }

    /// Returns every waiting job to the queue, so that other workers can take it at once. Called at shutdown.
    pub(crate) fn requeue_waiting(&self) {
        for site in self.lock().values() {
            self.give_back(site);
        }
    }

    fn give_back(&self, site: &Site) {
        for active in site.take_all() {
            self.tasks.spawn("give back", active.give_back());
        }
    }

    fn site(&self, placement: Placement, transport: Transport) -> Site {
        let provider = placement.route.provider();
        let source = |(active_source, weight): &(Arc<ActiveSource>, u32)| {
            let path = active_source.connector.path(provider);
            SiteSource {
                active_source: Arc::clone(active_source),
                weight: *weight,
                is_provider_known: self.limiter().knows(provider),
                limits: self.limiter().of(&path).into(),
                path,
            }
        };
        let sources = placement.pool.members.iter().map(source).collect();
        self.metrics().expect_mail_for(provider);
        Site::new(placement, sources, transport, self.window / LARGE_PART)
    }

    fn try_add_session(&self, site: &Site) -> bool {
        site.try_add_session(|flow| self.sender.cpu.is_backlogged(flow))
    }

    fn open_session(&self, site: Arc<Site>) {
        let this = self.clone();
        self.tasks.spawn("session", async move {
            let serving = AssertUnwindSafe(this.serve(&site));
            if serving.catch_unwind().await.is_err() {
                tracing::error!(provider = %site.provider(), "session panicked, opening another");
            }
            this.session_ended(&site);
        });
    }

    /// Serves a site over one connection. Once this is open, the site is known to answer, and may need more connections.
    async fn serve(&self, site: &Arc<Site>) {
        let opening = routing::on_behalf_of(site.flow(), open::open(&self.sender, site));
        let Some(opened) = opening.await else {
            return;
        };
        let _connected = site.count_session(SessionState::Connected);
        while self.try_add_session(site) {
            self.open_session(Arc::clone(site));
        }
        session::run(&self.sender, site, opened).await;
    }

    /// Opens another session if jobs are left, or removes the site if it is unused.
    fn session_ended(&self, site: &Arc<Site>) {
        let mut by_key = self.lock();
        site.count_ended_session();
        if self.tasks.shutdown().is_requested() {
            self.give_back(site);
        } else if self.try_add_session(site) {
            self.open_session(Arc::clone(site));
        } else if site.is_unused() {
            by_key.remove(&(site.route.site().clone(), site.transport, Arc::clone(&site.pool)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, ByKey> {
        self.by_key.lock()
    }
}
