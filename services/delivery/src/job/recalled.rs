//! Decides how many postponed jobs the worker recalls (ADR 73).
//!
//! For each cause that jobs wait for, a few recalled jobs wait in the worker. When they leave, more are recalled. So a
//! backlog moves as fast as it is taken, and stands still while nothing is taken. Nothing here knows what a cause is.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use queue::{Recall, Tag};
use tokio::sync::Notify;

/// A site that sends has jobs for this many seconds in the worker.
pub(crate) const KEPT_SECONDS: f64 = 3.0;
/// A rate is remembered for a few seconds: it falls by at most this factor in each.
const DECAY_PER_SECOND: f64 = 0.75;

/// The room for recalled jobs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    /// For all causes together, while none of their jobs leaves.
    pub(crate) all: usize,
    /// For one cause, while none of its jobs leaves.
    pub(crate) still: usize,
    /// For one cause, however fast its jobs leave.
    pub(crate) moving: usize,
}

/// The demands of a worker.
#[derive(Debug)]
pub(crate) struct Recalls {
    pub(crate) room: Room,
    /// By stream and cause.
    demands: Mutex<HashMap<Key, Arc<Demand>>>,
    /// Signals that a demand may want more jobs.
    pub(crate) ran_low: Arc<Notify>,
}

type Key = (Arc<str>, Tag);

/// The demand for the jobs of one stream that wait for one cause.
#[derive(Debug)]
pub(crate) struct Demand {
    cause: Tag,
    state: Mutex<State>,
    ran_low: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    tenants: HashMap<Tag, Counts>,
    /// The recalled jobs of all tenants that wait in the worker.
    here: usize,
    /// How many should.
    allowance: usize,
    /// How many have left since the last measurement.
    left: usize,
    /// How many leave in a second.
    rate: f64,
    has_backlog: bool,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    here: usize,
    /// Recalled, and not pulled yet. Negative if jobs came before their recall had returned, or by that of another worker.
    coming: isize,
}

impl Counts {
    fn held(self) -> usize {
        self.here + self.coming.max(0).unsigned_abs()
    }
}

impl Recalls {
    pub(crate) fn new(room: Room) -> Self {
        Self { room, demands: Mutex::default(), ran_low: Arc::default() }
    }

    /// The demand for `cause` in `stream`.
    pub(crate) fn demand(&self, stream: &Arc<str>, cause: Tag) -> Arc<Demand> {
        let mut demands = self.demands.lock();
        let allowance = self.still_allowance(demands.len() + 1);
        let demand = demands.entry((Arc::clone(stream), cause)).or_insert_with(|| {
            let state = Mutex::new(State { allowance, ..State::default() });
            Arc::new(Demand { cause, state, ran_low: Arc::clone(&self.ran_low) })
        });
        Arc::clone(demand)
    }

    /// Whether the jobs of one more cause fit into the worker.
    pub(crate) fn has_room(&self) -> bool {
        2 * self.demands.lock().len() < self.room.all
    }

    /// Counts a recalled job that was just pulled.
    pub(crate) fn arrived(&self, recall: &Recall) -> Recalled {
        let demand = self.demand(&recall.stream, recall.waitlist.cause);
        let tenant = recall.waitlist.tenant;
        let mut state = demand.state.lock();
        state.here += 1;
        let counts = state.tenants.entry(tenant).or_default();
        counts.here += 1;
        counts.coming -= 1;
        drop(state);
        Recalled { demand, tenant, is_released: AtomicBool::new(false) }
    }

    /// Sets each allowance by how fast its jobs leave. Returns the number of recalled jobs that wait in the worker. Call
    /// it once a second.
    pub(crate) fn measure(&self) -> usize {
        let mut demands = self.demands.lock();
        demands.retain(|_, demand| Arc::strong_count(demand) > 1);
        let still = self.still_allowance(demands.len());
        let mut here = 0;
        for demand in demands.values() {
            let mut state = demand.state.lock();
            state.rate =
                (std::mem::take(&mut state.left) as f64).max(state.rate * DECAY_PER_SECOND);
            let moving = ((state.rate * KEPT_SECONDS) as usize).min(self.room.moving);
            state.allowance = moving.max(still);
            state.tenants.retain(|_, counts| counts.here > 0 || counts.coming != 0);
            here += state.here;
        }
        self.ran_low.notify_waiters();
        here
    }

    fn still_allowance(&self, demands: usize) -> usize {
        (self.room.all / demands.max(1)).min(self.room.still).max(1)
    }
}

impl Demand {
    /// Which of `tenants` has its turn, as a position, and how many of its jobs to recall. `None` while enough jobs wait.
    /// The tenant with the fewest goes first, and among equals the first.
    pub(crate) fn next(
        &self,
        tenants: impl ExactSizeIterator<Item = Tag>,
    ) -> Option<(usize, usize)> {
        let mut state = self.state.lock();
        let count = tenants.len();
        let held: usize = state.tenants.values().map(|counts| counts.held()).sum();
        let own = |tenant: &Tag| state.tenants.get(tenant).map_or(0, |counts| counts.held());
        let (position, tenant) = tenants.enumerate().min_by_key(|(_, tenant)| own(tenant))?;
        // A tenant without any job must not wait until the jobs of the others have run low.
        let is_left_out = own(&tenant) == 0 && 2 * held < 3 * state.allowance;
        if !state.is_low(held) && !is_left_out {
            return None;
        }
        let jobs = state.allowance.saturating_sub(held).min(state.allowance / count).max(1);
        let counts = state.tenants.entry(tenant).or_default();
        counts.coming = counts.coming.max(0);
        Some((position, jobs))
    }

    /// Counts `jobs` of `tenant` that were recalled.
    pub(crate) fn expect(&self, tenant: Tag, jobs: usize) {
        let mut state = self.state.lock();
        let counts = state.tenants.entry(tenant).or_default();
        counts.coming = counts.coming.saturating_add_unsigned(jobs);
    }

    /// Whether recalled jobs have not come yet.
    pub(crate) fn is_expecting(&self) -> bool {
        self.state.lock().tenants.values().any(|counts| counts.coming > 0)
    }

    /// Forgets the jobs that have not come, because another worker has pulled them.
    pub(crate) fn expect_nothing(&self) {
        self.state.lock().tenants.values_mut().for_each(|counts| counts.coming = 0);
    }

    /// Notes whether many more jobs wait in the queue.
    pub(crate) fn set_backlog(&self, has_backlog: bool) {
        self.state.lock().has_backlog = has_backlog;
    }
}

impl State {
    /// Whether a quarter of the allowance is free. Smaller recalls would cost more for each job.
    fn is_low(&self, held: usize) -> bool {
        4 * held <= 3 * self.allowance
    }

    fn count_out(&mut self, tenant: Tag) {
        self.here -= 1;
        if let Some(counts) = self.tenants.get_mut(&tenant) {
            counts.here -= 1;
        }
    }
}

/// Counts a recalled job while it waits for its cause. Dropping this makes room for the next one.
#[derive(Debug)]
pub(crate) struct Recalled {
    demand: Arc<Demand>,
    tenant: Tag,
    is_released: AtomicBool,
}

impl Recalled {
    pub(crate) fn cause(&self) -> Tag {
        self.demand.cause
    }

    /// Whether many more jobs wait in the queue for the same cause.
    pub(crate) fn has_backlog(&self) -> bool {
        self.demand.state.lock().has_backlog
    }

    /// Stops counting the job if far too many wait, and returns whether it did. The job may then be postponed again.
    /// That is no progress, so it brings no other job back.
    pub(crate) fn release_if_excess(&self) -> bool {
        let mut state = self.demand.state.lock();
        let is_excess = state.here > 2 * state.allowance;
        if is_excess && !self.is_released.swap(true, Ordering::Relaxed) {
            state.count_out(self.tenant);
        }
        is_excess
    }
}

impl Drop for Recalled {
    fn drop(&mut self) {
        if *self.is_released.get_mut() {
            return;
        }
        let mut state = self.demand.state.lock();
        state.count_out(self.tenant);
        state.left += 1;
        if state.is_low(state.here) {
            self.demand.ran_low.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests;
