//! Load shedding for slow sites: decides what the jobs wait for, and which of them move to a
//! waitlist (docs/internals/scheduler.md).
//!
//! A site is slow if a job has waited for it for [`PATIENCE`], or if it may send nothing. Its jobs then count against the buffer for their cause,
//! and those without room there return to the queue without an attempt. A site is not slow while its jobs wait because the
//! worker is short of CPU: moving them would only add work (ADR 56).

use std::time::Duration;

use model::Domain;
use queue::{Tag, WaitReason};
use routing::Route;
use tokio::time::Instant;

use super::claim::SiteSource;
use super::worker_waits::Bottleneck;
use super::{Site, State};
use crate::config::Transport;
use crate::job::ActiveJob;
use crate::window::PATIENCE;

/// The number of waitlists that a tenant's untried sites share.
const UNTRIED_WAITLISTS: u64 = 8;

/// The waitlist causes for a site's jobs, from the narrowest destination to the widest.
///
/// Thousands of sites can wait for one provider or pool. With a waitlist each, they would need too much of the window.
#[derive(Debug, Clone, Copy)]
pub(super) struct Causes {
    site: WaitReason,
    /// For unproven domains, and for proven ones: anybody can make up domains with the MX hosts of a provider.
    provider: [WaitReason; 2],
    /// `None` if the provider is built in or configured. There are few of those, and any number of others.
    untried: Option<WaitReason>,
    pool: WaitReason,
}

impl Causes {
    pub(super) fn of(route: &Route, sources: &[SiteSource], transport: Transport) -> Self {
        let paths: Vec<_> = sources.iter().map(|one| &one.path).collect();
        let names: Vec<_> = sources.iter().map(|one| one.active_source.name()).collect();
        let provider =
            |is_proven| WaitReason::Destination(Tag::of(&("provider", &paths, is_proven)));
        Self {
            site: WaitReason::Destination(Tag::of(&(
                "site",
                route.site().as_str(),
                transport,
                &paths,
            ))),
            provider: [false, true].map(provider),
            untried: sources.iter().all(|one| !one.is_provider_known).then(|| untried(route)),
            pool: WaitReason::Destination(Tag::of(&("pool", names))),
        }
    }

    /// The buffer of a job that would wait for `cause`, and has no admission. Small sites of unknown providers share
    /// a few: thousands of them may be dead.
    fn without_admission(&self, cause: WaitReason) -> WaitReason {
        self.untried.filter(|_| self.provider.contains(&cause)).unwrap_or(cause)
    }
}

/// The waitlist of an untried site, by stochastic fair queuing (McKenney, 1990). MX hosts with the same registered domain
/// usually fail together, so they get the same one.
fn untried(route: &Route) -> WaitReason {
    let host = route.mx_hosts().first().and_then(|mx| mx.host.parse::<Domain>().ok());
    let tag = Tag::of(&host.as_ref().map(routing::registered_domain));
    WaitReason::Destination(tag.bucket(UNTRIED_WAITLISTS))
}

/// What the site as a whole waits for.
#[derive(Debug, Clone, Copy)]
struct Condition {
    /// A large site has its own waitlists, so that its mail need not be sorted again when it fails or recovers.
    is_large: bool,
    is_pool_down: bool,
    is_unanswered: bool,
}

impl Site {
    /// Decides whether a new job may wait at this site. If not, returns the cause of the waitlist
    /// that it must go to.
    pub(crate) fn overflow_reason(&self, active: &ActiveJob) -> Option<WaitReason> {
        let ActiveJob { job, window_permit, .. } = active;
        let mut state = self.lock();
        if state.sessions.bottleneck() == Bottleneck::Worker {
            return None;
        }
        let is_connected = state.sessions.connections() > 0;
        let cause = self.cause(active, self.condition(&state));
        let waited_for = window_permit.cause();
        // A job that was promoted to try its MX hosts must get the chance.
        if waited_for == Some(cause)
            || waited_for == Some(WaitReason::Connection)
                && !is_connected
                && cause != self.causes.site
        {
            window_permit.release_admission();
            return None;
        }
        let cause = if window_permit.has_backlog(&job.tenant, cause) {
            cause
        } else if window_permit.is_behind_failing() {
            if state.is_proven { cause } else { self.causes.without_admission(cause) }
        } else {
            window_permit.proceed();
            return None;
        };
        let fits = window_permit.wait_for(&job.tenant, cause);
        state.turned_away += usize::from(!fits);
        (!fits).then_some(cause)
    }

    /// Measures the site. If it is slow, removes the jobs that have no room in their buffers, each with the cause of its
    /// waitlist. Call it once a second. `is_closed`: it may send nothing, for a pause or a cap.
    pub(crate) fn shed(&self, is_closed: bool) -> Vec<(ActiveJob, WaitReason)> {
        let mut state = self.lock();
        let now = Instant::now();
        let taken = state.taken;
        state.send_rate.measure(taken, now);
        if state.sessions.measure_bottleneck(now) == Bottleneck::Worker {
            state.worker_was_slow_at = Some(now);
        }
        let oldest = state.waiting.firsts().map(|(_, first)| first.since).min();
        // Otherwise each of several paused sites would hold all admissions for `PATIENCE` in its turn.
        let patience = if is_closed { Duration::ZERO } else { PATIENCE };
        if oldest
            .and(oldest.max(state.worker_was_slow_at))
            .is_none_or(|since| now < since + patience)
        {
            return Vec::new();
        }
        let mut condition = self.condition(&state);
        condition.is_unanswered |= state.sessions.are_only_connecting();
        let mut causes = Vec::new();
        let shed = state.waiting.take(|queued| {
            let cause = self.cause(&queued.active, condition);
            let ActiveJob { job, window_permit, .. } = &queued.active;
            // Otherwise each of many large, dead sites would hold admissions for `PATIENCE` in its turn.
            let has_admission = window_permit.cause().is_none();
            if has_admission && condition.is_unanswered && condition.is_large {
                window_permit.record_failing(&job.tenant);
            }
            let must_leave = !window_permit.wait_for(&job.tenant, cause);
            causes.extend(must_leave.then_some(cause));
            must_leave
        });
        if state.turned_away <= self.large && state.turned_away + shed.len() > self.large {
            tracing::info!(provider = %self.provider(), "site is slow, jobs postponed");
        }
        state.turned_away += shed.len();
        shed.into_iter().map(|queued| queued.active).zip(causes).collect()
    }

    /// Whether many jobs wait for this site, here or in the queue.
    pub(crate) fn has_backlog(&self) -> bool {
        let state = self.lock();
        let mut firsts = state.waiting.firsts().map(|(_, first)| &first.active);
        state.waiting.len() > 2 * self.large
            || firsts
                .any(|first| first.window_permit.has_backlog(&first.job.tenant, self.causes.site))
    }

    fn condition(&self, state: &State) -> Condition {
        Condition {
            is_large: state.waiting.len() + state.turned_away > self.large,
            is_pool_down: self.pool.is_down(),
            is_unanswered: state.sessions.are_failing(Instant::now()),
        }
    }

    fn cause(&self, active: &ActiveJob, condition: Condition) -> WaitReason {
        let ActiveJob { job, window_permit, .. } = active;
        let Causes { site, provider, pool, .. } = self.causes;
        if condition.is_large
            || window_permit.cause() == Some(site)
            || window_permit.has_backlog(&job.tenant, site)
        {
            site
        } else if condition.is_pool_down {
            pool
        } else if condition.is_unanswered {
            if active.has_proven_domain() { site } else { WaitReason::Connection }
        } else {
            provider[usize::from(active.has_priority())]
        }
    }
}
