//! All sites of a worker: opens their sessions, postpones their jobs, and removes sites without work.

mod backlogs;
mod crowds;
mod limits;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use runtime::Tasks;
use throttle::Bottleneck;

use self::crowds::Crowds;
use crate::config::{Config, Transport, TransportTable};
use crate::connect::waits::Waits;
use crate::job::ActiveJob;
use crate::job::recalled::{Recalls, Room};
use crate::job::window::{Stay, Window};
use crate::judge::Judge;
use crate::metrics::Tally;
use crate::session::sender::Sender;
use crate::session::{self, open};
use crate::site::Site;
use crate::site::claim::SiteSource;
use crate::site::misnamed::MisnamedProviders;
use crate::site::session_count::SessionState;
use crate::sources::outlet::Outlet;
use crate::sources::pools::{ActivePool, Placement, Pools};

/// The slow window, for jobs that stay for long, is 1/`SLOW_SHARE` of the worker's whole window.
pub(crate) const SLOW_SHARE: usize = 3;
/// Slow sites do not keep jobs in 1/`PASSING_SHARE` of the slow window. This part is for jobs that are being postponed, and
/// for jobs that have just come.
const PASSING_SHARE: usize = 4;
/// Recalled jobs that do not move have 1/`RECALLED_SHARE` of what slow sites may keep.
const RECALLED_SHARE: usize = 3;
/// The recalled jobs for one cause have at most 1/`CAUSE_SHARE` of the whole window.
const CAUSE_SHARE: usize = 10;
/// A slow site keeps at least 1/`SITE_SHARE` of the whole window, unless there are many slow sites.
const SITE_SHARE: usize = 40;
/// If as many jobs as 1/`BACKLOG_SHARE` of the whole window wait for a site, further jobs for it may go to the slow window at once.
const BACKLOG_SHARE: usize = 400;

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
    /// The most jobs, and the most bytes, that all slow sites keep together.
    max_kept_jobs: usize,
    max_kept_bytes: u64,
    /// The slow window.
    slow: Window,
    recalls: Arc<Recalls>,
    crowds: Arc<Crowds>,
    sender: Arc<Sender>,
    tasks: Tasks,
}

impl Sites {
    pub(crate) fn new(config: &Config, sender: Arc<Sender>, tasks: Tasks) -> Self {
        let slow_bytes = config.window_bytes.0 / SLOW_SHARE as u64;
        let slow_jobs = config.window / SLOW_SHARE;
        let max_kept_jobs = slow_jobs - slow_jobs / PASSING_SHARE;
        let room = Room {
            all: max_kept_jobs / RECALLED_SHARE,
            still: config.window / SITE_SHARE,
            moving: config.window / CAUSE_SHARE,
        };
        Self {
            by_key: Arc::default(),
            pools_revision: Arc::default(),
            transport: Arc::new(config.transport.clone()),
            misnamed: Arc::new(MisnamedProviders::among(config.named_providers())),
            window: config.window,
            max_kept_jobs,
            max_kept_bytes: slow_bytes - slow_bytes / PASSING_SHARE as u64,
            slow: Window::new(slow_jobs, slow_bytes, Stay::Bounded),
            recalls: Arc::new(Recalls::new(room)),
            crowds: Arc::default(),
            sender,
            tasks,
        }
    }

    /// What the connections that are being opened wait for.
    pub(crate) fn waits(&self) -> &Waits {
        &self.sender.waits
    }

    /// The window for jobs of all streams that stay for long.
    pub(crate) fn slow(&self) -> Window {
        self.slow.clone()
    }

    /// The demand for postponed jobs.
    pub(crate) fn recalls(&self) -> &Arc<Recalls> {
        &self.recalls
    }

    /// Queues a job for the site of `placement`, and opens one more connection if the site needs it. At shutdown the job goes
    /// back to the queue.
    pub(crate) fn push(&self, placement: Placement, mut active: ActiveJob) {
        let Placement { route, pool, published } = &placement;
        self.misnamed.check(active.job.destination(), route.provider());
        if let Some(domain) = self.limited_domain(route.provider(), &active) {
            return self.hold(domain, placement, active);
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
        active.recalled = active.recalled.take().filter(|recalled| site.keeps(recalled));
        if self.crowds.keep_out(site, &active) {
            return self.postpone_until_recalled(active, site.cause());
        }
        self.choose_window(site, &active);
        site.push_back(active);
        if site.is_slow() {
            self.postpone_above_share(site);
        }
        if site.try_add_session() {
            self.open_session(Arc::clone(site));
        }
    }

    /// Moves a job to the slow window if its site is slow or has a backlog. This frees the window
    /// of its stream for other sites.
    fn choose_window(&self, site: &Site, active: &ActiveJob) {
        let has_room = || !active.overflowed && self.has_room();
        if site.is_slow() {
            active.occupancy.move_to(&self.slow);
        } else if is_backlog(site.waiting(), self.window, has_room) {
            active.occupancy.try_move_to(&self.slow);
        }
    }

    /// Counts the mail of all sites.
    pub(crate) fn tally(&self) -> &Tally {
        &self.sender.settler.tally
    }

    pub(crate) fn all(&self) -> Vec<Arc<Site>> {
        self.lock().values().map(Arc::clone).collect()
    }

    /// The limit that delays mail from `source`. All workers share it.
    pub(crate) fn bottleneck(&self, source: &SiteSource) -> Option<Bottleneck> {
        self.sender.throttle.bottleneck(&source.path)
    }

    /// Whether one more job fits into the slow window beside all that slow sites may keep.
    fn has_room(&self) -> bool {
        self.slow.has_more_than(self.max_kept_jobs, self.max_kept_bytes)
    }

    /// How many jobs a slow site keeps at least, unless there are many slow sites or its jobs are large.
    fn min_share(&self) -> usize {
        self.window / SITE_SHARE
    }

    /// Ends or postpones the waiting jobs that operators have cancelled or suspended since they came.
    pub(crate) fn apply_orders(&self) {
        let orders = self.sender.screen.orders.current();
        if orders.is_empty() {
            return;
        }
        for site in self.all() {
            let provider = site.provider();
            for active in site.take(|active| orders.cancels(&active.job)) {
                let cancelled = Judge::cancelled(&active.job, self.sender.clock.now());
                self.sender.settle(active, Box::new(cancelled));
            }
            for active in site.take(|active| orders.suspended_for(&active.job, provider).is_some())
            {
                let time = orders.suspended_for(&active.job, provider).unwrap_or_default();
                self.postpone(active, time);
            }
        }
    }

    /// Removes the waiting jobs that must be screened and placed again: the pools have changed, their fallback is due
    /// or down, or they have ended while their site may not send.
    pub(crate) fn take_misplaced(&self, pools: &Pools) -> Vec<ActiveJob> {
        self.pools_revision.store(pools.revision, Ordering::Relaxed);
        let now = self.sender.clock.now();
        let mut misplaced = Vec::new();
        for site in self.all() {
            let pool = &site.pool;
            let is_down = site.pool.is_down();
            let is_stopped = is_down || self.is_capped(&site) || site.is_failing();
            if pool.revision != pools.revision || is_down && pool.is_fallback() {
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

    /// Removes the sites without work. No job returns to a site of earlier `pools`.
    pub(crate) fn remove_unused(&self, pools: &Pools) {
        let is_replaced = |site: &Site| site.pool.revision != pools.revision && site.is_idle();
        self.lock().retain(|_, site| !site.is_unused() && !is_replaced(site));
    }

    /// Opens a session for each site that needs one more, for example because its pause after a failure is over.
    pub(crate) fn open_sessions(&self) {
        for site in self.lock().values().filter(|site| site.try_add_session()) {
            self.open_session(Arc::clone(site));
        }
    }

    /// Returns the waiting jobs of slow sites that came from their providers' own lanes. Called when lanes move: the next
    /// owner of such a lane fills a new window with jobs for the same provider, and the old jobs would add to these.
    pub(crate) fn give_back_provider_lane_jobs(&self) {
        for site in self.lock().values().filter(|site| site.is_slow()) {
            for active in site.take_provider_lane_jobs() {
                self.tasks.spawn("give back", active.give_back());
            }
        }
    }

    /// Returns every waiting job to the queue, so that other workers can take it at once. Called at shutdown.
    pub(crate) fn give_back_waiting(&self) {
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
        let source = |(outlet, weight): &(Arc<Outlet>, u32)| {
            let path = outlet.connector.path(provider);
            SiteSource {
                outlet: Arc::clone(outlet),
                weight: *weight,
                limits: self.limiter().of(&path).into(),
                path,
            }
        };
        let sources = placement.pool.members.iter().map(source).collect();
        self.tally().expect_mail_for(provider);
        Site::new(placement, sources, transport, self.min_share())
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
        let Some(opened) = open::open(&self.sender, site).await else {
            return;
        };
        let _connected = site.count_session(SessionState::Connected);
        while site.try_add_session() {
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
        } else if site.try_add_session() {
            self.open_session(Arc::clone(site));
        } else if site.is_unused() {
            by_key.remove(&(site.route.site().clone(), site.transport, Arc::clone(&site.pool)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, ByKey> {
        self.by_key.lock()
    }
}

/// Whether the next job for a site goes to the slow window at once, although the site is not known to be slow. `waiting` jobs
/// wait for the site, and the whole window has room for `window` jobs.
///
/// It takes seconds until a silent site is found to be slow, and a site that is only a little too slow is never found. The
/// jobs of such a site would fill the window of their stream. So beyond the first few, jobs go to the slow window: a limited
/// number for each site, and more if `has_room` says that slow sites do not need the room (ADR 11).
fn is_backlog(waiting: usize, window: usize, has_room: impl FnOnce() -> bool) -> bool {
    let threshold = (window / BACKLOG_SHARE).max(1);
    waiting >= threshold && (waiting < threshold + window / SITE_SHARE || has_room())
}

#[cfg(test)]
mod tests {
    use super::is_backlog;

    #[test]
    fn a_site_keeps_more_jobs_where_there_is_room() {
        for has_room in [false, true] {
            let is_backlog = |waiting| is_backlog(waiting, 10_000, || has_room);
            let backlogs = [24, 25, 274, 275, 5000].map(is_backlog);
            assert_eq!(backlogs, [false, true, true, has_room, has_room]);
        }
        assert!(!is_backlog(0, 100, || true));
        assert!(is_backlog(1, 100, || false));
    }
}
