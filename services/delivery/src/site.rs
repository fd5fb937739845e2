//! A site: the in-memory queue and the connections for one set of MX hosts.
//!
//! Domains with the same set of MX hosts share a site and its connections, if their mail is sent in the same way and
//! from the same pool. All domains share the site of a pool that has only relays. The
//! limits of the provider apply to all of its sites together. A site exists while it has jobs or connections, or
//! remembers a failure.

mod backlog;
mod circuit_breaker;
pub(crate) mod claim;
pub(crate) mod misnamed;
mod send_rate;
pub(crate) mod session_count;
mod source_choice;
mod worker_waits;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use fair_queue::{FairQueue, Flow, Rank, RoundRobin};
use model::{Class, Domain, Provider};
use parking_lot::{Mutex, MutexGuard};
use routing::Route;
use throttle::Waiter;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use self::backlog::Causes;
use self::claim::SiteSource;
use self::send_rate::SendRate;
use self::session_count::{ConnectLimit, SessionState, Sessions};
use self::source_choice::SourceChoice;
use crate::config::Transport;
use crate::job::ActiveJob;
use crate::sources::pools::{ActivePool, Placement};

/// The fixed cost of a message, in bytes. Tenants get equal shares of a site by the sum of this and the sizes.
const MESSAGE_COST: u64 = 64 << 10;

/// The most domains that a site remembers as blocking.
const MAX_BLOCKING_DOMAINS: usize = 1000;

/// How often the jobs of a site that may not send are routed again.
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The queue and the connections for one set of MX hosts.
pub(crate) struct Site {
    pub(crate) route: Arc<Route>,
    pub(crate) pool: Arc<ActivePool>,
    /// The sources of `pool`, in its order.
    pub(crate) sources: Vec<SiteSource>,
    pub(crate) transport: Transport,
    causes: Causes,
    /// With more jobs than this, the site has waitlists of its own.
    large: usize,
    state: Mutex<State>,
    arrived: Notify,
    /// Held by the session that waits for any of several sources.
    pub(crate) admission: tokio::sync::Mutex<()>,
    transactional_arrived: Notify,
    overtaken: Notify,
}

#[derive(Default)]
struct State {
    waiting: FairQueue<Queued>,
    /// Whether it has accepted mail, or has had a job for a proven domain.
    is_proven: bool,
    /// The domains that have sent a block reply since the last delivery.
    blocking_domains: HashSet<Domain>,
    /// Whether mail was paused for such a reply. Their jobs then count as unproven, so that probes try other domains first.
    is_probing: bool,
    send_rate: SendRate,
    /// How many sessions have a [`DequeuePermit`].
    turns: usize,
    /// The total number of jobs taken for sending, less those that were then not sent.
    taken: u64,
    /// The total number of jobs that went to a waitlist.
    turned_away: usize,
    /// When the worker was last found to be the bottleneck. Waiting before that does not count against the site.
    worker_was_slow_at: Option<Instant>,
    next_route_check: Option<Instant>,
    sessions: Sessions,
    choice: SourceChoice,
}

impl State {
    /// Whether the site counts as proven among the sites of its provider.
    fn has_priority(&self) -> bool {
        let has_priority_job = || self.waiting.firsts().any(|(_, it)| it.active.has_priority());
        (self.is_proven || has_priority_job()) && self.blocking_domains.is_empty()
    }

    /// A job's flow, cost and entry in the queue.
    fn entry(&self, active: ActiveJob) -> (Flow, u64, Queued) {
        // All jobs of a site go to the same MX hosts. Treat new domains as proven, so that a tenant's jobs
        // keep their order.
        let is_proven =
            !(self.is_probing && self.blocking_domains.contains(active.job.destination()));
        let flow = Flow { is_proven, ..active.flow() };
        (flow, MESSAGE_COST + active.job.body_size, Queued { active, since: Instant::now() })
    }

    /// Moves each waiting job to the flow that it belongs to now.
    fn reassign_flows(&mut self) {
        let mut all = self.waiting.take(|_| true);
        all.sort_by_key(|queued| queued.since);
        for Queued { active, since } in all {
            let (flow, cost, queued) = self.entry(active);
            self.waiting.push(flow, cost, Queued { since, ..queued });
        }
    }

    fn next_flow(&self) -> Option<Flow> {
        self.waiting.next(|_, _| true).map(|(flow, _)| flow.clone())
    }

    /// The flow of the next class that has the best rank in the `turns` of the provider.
    fn best_flow(&self, turns: &RoundRobin) -> Flow {
        let class = self.waiting.next_class();
        let flows = self.waiting.firsts().filter(|(flow, _)| Some(flow.class) == class);
        let flows = flows.map(|(flow, _)| Flow { is_proven: self.has_priority(), ..flow.clone() });
        flows.min_by_key(|flow| turns.rank(flow)).unwrap_or_else(|| Flow::of_class(Class::Bulk))
    }
}

struct Queued {
    active: ActiveJob,
    since: Instant,
}

impl Site {
    /// A site without jobs or connections.
    pub(crate) fn new(
        placement: Placement,
        sources: Vec<SiteSource>,
        transport: Transport,
        large: usize,
    ) -> Self {
        let Placement { route, pool, .. } = placement;
        let choice = SourceChoice::new(
            sources.iter().map(|one| (one.weight, one.limits().messages_per_connection())),
        );
        Self {
            causes: Causes::of(&route, &sources, transport),
            large,
            route,
            pool,
            sources,
            transport,
            state: Mutex::new(State { choice, ..State::default() }),
            arrived: Notify::new(),
            admission: tokio::sync::Mutex::default(),
            transactional_arrived: Notify::new(),
            overtaken: Notify::new(),
        }
    }

    /// The provider that runs the MX hosts, or the relay.
    pub(crate) fn provider(&self) -> &Provider {
        self.route.provider()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Queues a job.
    pub(crate) fn push_back(&self, active: ActiveJob) {
        let class = active.job.class;
        let mut state = self.lock();
        state.is_proven |= active.has_proven_domain();
        let (flow, cost, queued) = state.entry(active);
        let next = state.next_flow();
        state.waiting.push(flow, cost, queued);
        if next.is_some() && state.next_flow() != next {
            self.overtaken.notify_waiters();
        }
        drop(state);
        self.arrived.notify_one();
        if class == Class::Transactional {
            self.transactional_arrived.notify_one();
        }
    }

    /// The flow of the next job in the queue.
    pub(crate) fn next_flow(&self) -> Flow {
        self.lock().next_flow().unwrap_or_else(|| Flow::of_class(Class::Bulk))
    }

    /// Resolves when a job of another flow moves to the head of the queue.
    pub(crate) fn overtaken(&self) -> Notified<'_> {
        self.overtaken.notified()
    }

    /// Waits until a transactional job is queued. Each job wakes one caller.
    pub(crate) async fn transactional_job(&self) {
        self.transactional_arrived.notified().await;
    }

    /// Puts a job back to the front: it was taken and nothing was sent.
    pub(crate) fn put_back(&self, active: ActiveJob) {
        let mut state = self.lock();
        let (flow, cost, mut queued) = state.entry(active);
        // A flow's waiting time is measured by its first job, so keep the oldest time.
        queued.since =
            state.waiting.firsts().fold(queued.since, |since, (_, first)| since.min(first.since));
        state.waiting.push_front(flow, cost, queued);
        state.taken -= 1;
        drop(state);
        self.arrived.notify_one();
    }

    /// Excludes a job from the send rate: it was taken, but not sent.
    pub(crate) fn not_sent(&self) {
        self.lock().taken -= 1;
    }

    /// Waits up to `timeout` for a `DequeuePermit`: the right to take one waiting job.
    pub(crate) async fn next_turn(&self, timeout: Duration) -> Option<DequeuePermit<'_>> {
        let arrival = async {
            loop {
                let arrived = self.arrived.notified();
                if let Some(turn) = self.turn() {
                    return turn;
                }
                arrived.await;
            }
        };
        tokio::time::timeout(timeout, arrival).await.ok()
    }

    /// Reserves a `DequeuePermit`, unless every waiting job is already reserved.
    pub(crate) fn turn(&self) -> Option<DequeuePermit<'_>> {
        let mut state = self.lock();
        let is_free = state.waiting.len() > state.turns;
        state.turns += usize::from(is_free);
        is_free.then(|| DequeuePermit { site: self })
    }

    /// How many jobs are waiting.
    pub(crate) fn waiting(&self) -> usize {
        self.lock().waiting.len()
    }

    /// Whether a job is waiting.
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting() > 0
    }

    /// Removes and returns all waiting jobs.
    pub(crate) fn take_all(&self) -> Vec<ActiveJob> {
        self.take(|_| true)
    }

    /// Removes and returns the waiting jobs that match `filter`.
    pub(crate) fn take(&self, filter: impl Fn(&ActiveJob) -> bool) -> Vec<ActiveJob> {
        let taken = self.lock().waiting.take(|queued| filter(&queued.active));
        taken.into_iter().map(|queued| queued.active).collect()
    }

    /// Whether it is time to route the waiting jobs again. If so, the next interval begins.
    pub(crate) fn take_route_check(&self) -> bool {
        let now = Instant::now();
        let next = &mut self.lock().next_route_check;
        next.get_or_insert(now + ROUTE_CHECK_INTERVAL);
        next.take_if(|at| *at <= now).is_some()
    }

    /// Whether another session than the caller's serves this site.
    pub(crate) fn has_other_sessions(&self) -> bool {
        self.lock().sessions.has_others()
    }

    /// Counts the caller's session in `state` until the guard is dropped.
    pub(crate) fn count_session(&self, state: SessionState) -> SessionStateGuard<'_> {
        self.lock().sessions.enter(state, Instant::now());
        SessionStateGuard { site: self, state }
    }

    /// Records a failed connection attempt.
    pub(crate) fn not_connected(&self) {
        self.lock().sessions.not_connected(Instant::now());
    }

    /// Closes the circuit breaker, because a new connection works.
    pub(crate) fn resume_connecting(&self) {
        self.lock().sessions.resume_connecting();
    }

    /// Opens the circuit breaker: the only session could not connect, or a connection ended without
    /// accepting its first message.
    pub(crate) fn pause_connecting(&self) {
        self.lock().sessions.pause_connecting(Instant::now());
    }

    /// Adds a session if the waiting jobs need one. On `true`, the caller must start it.
    pub(crate) fn try_add_session(&self, is_short_of_cpu: impl FnOnce(&Flow) -> bool) -> bool {
        let mut state = self.lock();
        if self.working().into_iter().all(|source| state.choice.is_throttled(source)) {
            return false;
        }
        if let Some((flow, next)) = state.waiting.next(|_, _| true)
            && state.sessions.are_enough_for_a_busy_worker(next.since.elapsed())
            && is_short_of_cpu(flow)
        {
            return false;
        }
        let waiting = state.waiting.len();
        let max = self.max_connections();
        state.sessions.try_add(waiting, max, Instant::now())
    }

    /// Removes a session that has ended.
    pub(crate) fn count_ended_session(&self) {
        self.lock().sessions.count_ended();
    }

    /// Records a delivered message.
    pub(crate) fn record_delivery(&self) {
        let mut state = self.lock();
        state.is_proven = true;
        state.blocking_domains.clear();
        if std::mem::take(&mut state.is_probing) {
            state.reassign_flows();
        }
        state.sessions.record_delivery(Instant::now());
    }

    /// Records a block reply for `domain`. If its mail `is_paused`, the waiting jobs of all such domains yield to the others.
    pub(crate) fn record_block(&self, domain: &Domain, is_paused: bool) {
        let mut state = self.lock();
        let is_new = state.blocking_domains.len() < MAX_BLOCKING_DOMAINS
            && state.blocking_domains.insert(domain.clone());
        if is_paused && (is_new || !state.is_probing) {
            state.is_probing = true;
            state.reassign_flows();
        }
    }

    /// Whether a message was delivered recently.
    pub(crate) fn has_delivered_recently(&self) -> bool {
        self.lock().sessions.has_delivered_recently(Instant::now())
    }

    /// Whether no session stalled recently. A pipelined message is then unlikely to wait long.
    pub(crate) fn is_responsive(&self) -> bool {
        self.lock().sessions.are_responsive()
    }

    /// Calls `read` with the next job in the queue.
    pub(crate) fn peek<T>(&self, read: impl FnOnce(&ActiveJob) -> T) -> Option<T> {
        self.lock().waiting.next(|_, _| true).map(|(_, next)| read(&next.active))
    }

    /// Calls `visit` for each waiting job.
    pub(crate) fn inspect(&self, visit: impl FnMut(&ActiveJob)) {
        self.lock().waiting.iter().map(|queued| &queued.active).for_each(visit);
    }

    /// The recent send rate.
    pub(crate) fn jobs_per_second(&self) -> f64 {
        self.lock().send_rate.jobs_per_second()
    }

    /// How many connections it has.
    pub(crate) fn connections(&self) -> u32 {
        self.lock().sessions.connections()
    }

    /// Whether every connection waits for a reply, and none has delivered recently.
    pub(crate) fn is_stalled(&self) -> bool {
        self.lock().sessions.are_all_stalled(Instant::now())
    }

    /// Whether the site is unreachable or unresponsive.
    pub(crate) fn is_failing(&self) -> bool {
        self.lock().sessions.are_failing(Instant::now())
    }

    /// What prevents more connections.
    pub(crate) fn connect_limit(&self) -> Option<ConnectLimit> {
        let sessions = &self.lock().sessions;
        sessions.connect_limit(self.max_connections(), Instant::now())
    }

    /// Whether the site can be removed: it has no jobs, no sessions, and no state that later jobs need.
    pub(crate) fn is_unused(&self) -> bool {
        let state = self.lock();
        state.waiting.is_empty() && state.sessions.is_unused(Instant::now())
    }
}

impl Waiter for Site {
    fn next_class(&self) -> Option<Class> {
        self.lock().waiting.next_class()
    }

    fn flow(&self) -> Flow {
        let state = self.lock();
        let flow = state.next_flow().unwrap_or_else(|| Flow::of_class(Class::Bulk));
        Flow { is_proven: state.has_priority(), ..flow }
    }

    fn rank(&self, turns: &RoundRobin) -> Rank {
        turns.rank(&self.lock().best_flow(turns))
    }

    fn select(&self, turns: &RoundRobin) -> Flow {
        let mut state = self.lock();
        let flow = state.best_flow(turns);
        state.waiting.prefer(Flow { is_proven: true, ..flow.clone() });
        flow
    }

    fn skip_bulk(&self) {
        self.lock().waiting.skip_bulk();
    }

    fn next_messages(&self) -> Vec<(Flow, Domain)> {
        let state = self.lock();
        let jobs = state.waiting.firsts().map(|(_, first)| &first.active);
        jobs.map(|active| (active.flow(), active.job.destination().clone())).collect()
    }
}

/// The right to take one waiting job. The job is selected only after the wait for a token. So a job
/// with higher priority that arrives during the wait goes first.
pub(crate) struct DequeuePermit<'site> {
    site: &'site Site,
}

impl DequeuePermit<'_> {
    /// The next job. `None` if all waiting jobs were removed in the meantime.
    pub(crate) fn take(self) -> Option<ActiveJob> {
        let mut state = self.site.lock();
        let Queued { active, .. } = state.waiting.pop()?;
        active.window_permit.proceed();
        state.taken += 1;
        Some(active)
    }
}

impl Drop for DequeuePermit<'_> {
    fn drop(&mut self) {
        let mut state = self.site.lock();
        state.turns -= 1;
        let has_free_job = state.waiting.len() > state.turns;
        drop(state);
        if has_free_job {
            self.site.arrived.notify_one();
        }
    }
}

/// Counts a session in `state` until this is dropped.
#[must_use]
pub(crate) struct SessionStateGuard<'site> {
    site: &'site Site,
    state: SessionState,
}

impl Drop for SessionStateGuard<'_> {
    fn drop(&mut self) {
        self.site.lock().sessions.leave(self.state);
    }
}
