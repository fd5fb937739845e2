//! The window: bounds the jobs that a worker has in memory, and divides that space among tenants
//! (docs/internals/scheduler.md).
//!
//! A job is first *pulled*, and then *admitted* in the order of fair queuing. If it cannot proceed,
//! it gives its admission back and waits in the *buffer* for its tenant and cause, or else on the
//! waitlist behind that buffer. The scheduler refills a buffer as its jobs leave. This is
//! backpressure: a backlog drains as fast as its destination accepts mail, and is not touched while
//! the destination accepts none.
//!
//! Sizes are in bytes. A small job counts as `delivery.window_bytes / delivery.window`, so both limits hold.

mod buffers;
mod permit;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fair_queue::FairSemaphore;
use model::{Class, Tenant};
use parking_lot::Mutex;
use queue::{Lane, PromotionRequest, Pulled, Stage};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

pub(crate) use self::buffers::BufferKey;
use self::buffers::Buffers;
pub(crate) use self::permit::WindowPermit;

/// A job releases its admission if it cannot proceed for this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// The parts of the window, as divisors: for admitted jobs, for all buffers, and for the jobs that are next in line for
/// admission. That last part exists for the new jobs of each class, and for each tenant's jobs that had to wait.
const ADMITTED_PART: u64 = 3;
const BUFFERED_PART: u64 = 3;
const IN_LINE_PART: u64 = 20;

/// The window of a worker.
#[derive(Debug)]
pub(crate) struct Window {
    size: u64,
    min_job_size: u64,
    admission: FairSemaphore,
    state: Mutex<State>,
    /// Signals that there may be room for more jobs.
    changed: Notify,
}

#[derive(Debug)]
struct State {
    used: u64,
    /// The jobs that were pulled without a promotion, and wait for admission.
    new_jobs: HashMap<(Lane, Class), u64>,
    /// The jobs that are stalled in their sessions, and keep their admissions.
    stalled: HashMap<(Class, Tenant), u64>,
    buffers: Buffers,
}

impl Window {
    /// A window that holds about `jobs` jobs and `bytes` bytes. Each pull can exceed it by one
    /// message.
    pub(crate) fn new(jobs: usize, bytes: u64) -> Arc<Self> {
        let min_job_size = (bytes / jobs as u64).max(1);
        let state = State {
            used: 0,
            new_jobs: HashMap::new(),
            stalled: HashMap::new(),
            buffers: Buffers::new(bytes, min_job_size),
        };
        Arc::new(Self {
            size: bytes,
            min_job_size,
            admission: FairSemaphore::new(bytes / ADMITTED_PART),
            state: Mutex::new(state),
            changed: Notify::new(),
        })
    }

    /// Sets the number of lanes that the worker pulls.
    pub(crate) fn set_lanes(&self, lanes: usize) {
        self.state.lock().buffers.in_line = self.size / IN_LINE_PART / lanes.max(1) as u64;
        self.changed.notify_waiters();
    }

    /// Measures how fast jobs leave the buffers. Call it once a second.
    pub(crate) fn measure(&self) {
        let mut state = self.state.lock();
        state.buffers.measure();
        tracing::trace!(used = state.used, stalled = ?state.stalled, buffers = ?state.buffers, "window measured");
        state.stalled.retain(|_, bytes| *bytes > 0);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Resolves when there may be room for more jobs.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until jobs may be pulled from a stream, and returns how many, and how many bytes. Promoted jobs have their
    /// room in a buffer already.
    pub(crate) async fn room(&self, lane: Lane, class: Class, stage: Stage) -> (usize, usize) {
        loop {
            let changed = self.changed();
            if let Some(bytes) = self.room_now(lane, class, stage) {
                return (bytes.div_ceil(self.min_job_size) as usize, bytes as usize);
            }
            changed.await;
        }
    }

    fn room_now(&self, lane: Lane, class: Class, stage: Stage) -> Option<u64> {
        let state = self.state.lock();
        let free = self.size.saturating_sub(state.used);
        let in_line = state.new_jobs.get(&(lane, class)).copied().unwrap_or_default();
        let room = match stage {
            Stage::Ready => free.min(buffers::refill(in_line, state.buffers.in_line)),
            Stage::Waiting => free,
        };
        (room > 0).then_some(room)
    }

    /// Counts a job that was just pulled.
    pub(crate) fn acquire_permit(
        self: &Arc<Self>,
        lane: Lane,
        class: Class,
        job: &Pulled,
    ) -> WindowPermit {
        let size = (job.payload.len() as u64).max(self.min_job_size);
        WindowPermit::new(Arc::clone(self), lane, class, size, job.promoted_for.clone())
    }

    /// Whether the buffer `key` should be refilled. Also marks it as having a backlog.
    pub(crate) fn needs_refill(&self, key: &BufferKey) -> bool {
        let mut state = self.state.lock();
        state.buffers.wanted(key) > 0 && state.used < self.size
    }

    /// How much to promote to refill the buffer `key`. Reserves that space in the buffer.
    pub(crate) fn demand(&self, key: &BufferKey) -> PromotionRequest {
        let buffers = &mut self.state.lock().buffers;
        let bytes = buffers.wanted(key).max(1);
        // Splitting a batch costs a write, and jobs that wait only for admission soon leave.
        let max_bytes = if buffers::ends_with_admission(key.cause) && !buffers.are_overfull() {
            u64::MAX
        } else {
            buffers.limit(key).saturating_sub(buffers.get(key).held())
        };
        buffers.expect(key, 0, bytes);
        PromotionRequest { cause: key.cause, bytes, max_bytes, min_job_bytes: self.min_job_size }
    }

    /// Corrects the reservation from the `demanded` bytes to the `promoted` bytes.
    pub(crate) fn expect(&self, key: &BufferKey, demanded: u64, promoted: u64) {
        self.state.lock().buffers.expect(key, demanded, promoted);
    }
}

#[cfg(test)]
mod tests;
