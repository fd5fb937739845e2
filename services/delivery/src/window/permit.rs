//! Accounts for one job's space in the window.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fair_queue::{FairPermit, Flow};
use model::{Class, Tenant};
use parking_lot::Mutex;
use queue::{Lane, WaitReason};
use tokio::time::timeout;

use super::buffers::ends_with_admission;
use super::{BufferKey, IN_LINE_PART, State, Window};

/// How long a job waits for admission before it needs room in a buffer. Until then, it can hold up its ready stream.
const ADMISSION_PATIENCE: Duration = Duration::from_secs(2);

/// A guard for the space that a job takes in the window. Dropping it frees the space.
#[derive(Debug)]
pub(crate) struct WindowPermit {
    window: Arc<Window>,
    lane: Lane,
    class: Class,
    size: u64,
    /// Locked before the window's state.
    place: Mutex<PermitState>,
    /// Set when it asks for admission.
    flow: OnceLock<Flow>,
    admission: Mutex<Option<FairPermit>>,
}

#[derive(Debug, PartialEq, Eq)]
enum PermitState {
    /// Pulled without a promotion, and not admitted yet.
    New,
    /// It waits in this buffer.
    Buffer(BufferKey),
    /// It is stalled in its session, and keeps its admission because this tenant's buffer has no room.
    Stalled(Tenant),
    /// It proceeds, or is on its way back to the queue.
    Moving,
}

impl WindowPermit {
    pub(super) fn new(
        window: Arc<Window>,
        lane: Lane,
        class: Class,
        size: u64,
        promoted_for: Option<(Tenant, WaitReason)>,
    ) -> Self {
        let mut state = window.state.lock();
        state.used += size;
        let place = if let Some((tenant, cause)) = promoted_for {
            let key = BufferKey { lane, class, tenant, cause };
            state.buffers.add_promoted(&key, size);
            PermitState::Buffer(key)
        } else {
            *state.new_jobs.entry((lane, class)).or_default() += size;
            PermitState::New
        };
        drop(state);
        Self {
            window,
            lane,
            class,
            size,
            place: Mutex::new(place),
            flow: OnceLock::new(),
            admission: Mutex::default(),
        }
    }

    /// Waits for admission as a job of `flow` that has been ready for `age`. An error gives the
    /// cause of the waitlist that the job must go to instead, because it would hold up the jobs
    /// behind it. A job that [is behind failing ones](Self::is_behind_failing) goes on without an admission.
    pub(crate) async fn admit(
        &self,
        flow: Flow,
        tenant: &Tenant,
        age: Duration,
    ) -> Result<(), WaitReason> {
        let flow = self.flow.get_or_init(|| flow);
        let mut admission = std::pin::pin!(self.window.admission.acquire(flow.clone(), self.size));
        let cause = self.cause().unwrap_or(WaitReason::Turn);
        // Another worker of the same lane may have promoted the job for a buffer of its own.
        let is_overfull = self.window.state.lock().buffers.are_overfull();
        if is_overfull && !ends_with_admission(cause) && !self.wait_for(tenant, cause) {
            return Err(cause);
        }
        let mut patience = if self.is_behind_failing() {
            Duration::ZERO
        } else {
            ADMISSION_PATIENCE.saturating_sub(age)
        };
        let permit = loop {
            if let Ok(permit) = timeout(patience, &mut admission).await {
                break permit;
            }
            if !self.wait_for(tenant, cause) {
                return Err(if cause.is_timed() { WaitReason::Turn } else { cause });
            }
            if self.is_behind_failing() {
                return Ok(());
            }
            patience = ADMISSION_PATIENCE / 2;
        };
        *self.admission.lock() = Some(permit);
        if ends_with_admission(cause) {
            self.proceed();
        }
        Ok(())
    }

    /// The cause of the buffer that the job is in.
    pub(crate) fn cause(&self) -> Option<WaitReason> {
        match &*self.place.lock() {
            PermitState::Buffer(key) => Some(key.cause),
            PermitState::New | PermitState::Stalled(_) | PermitState::Moving => None,
        }
    }

    /// Whether jobs of this tenant and class are on a waitlist for `cause`.
    pub(crate) fn has_backlog(&self, tenant: &Tenant, cause: WaitReason) -> bool {
        self.window.state.lock().buffers.get(&self.key(tenant, cause)).has_backlog()
    }

    /// Records that the job's MX hosts do not respond. For a few seconds, this counts as a backlog for
    /// [`WaitReason::Connection`], so the tenant's unproven jobs [are behind failing ones](Self::is_behind_failing).
    pub(crate) fn record_failing(&self, tenant: &Tenant) {
        let key = self.key(tenant, WaitReason::Connection);
        self.window.state.lock().buffers.get_mut(&key).record_backlog();
    }

    /// Whether the job's domain is unproven, and its tenant's jobs for dead or stalled hosts keep it from an admission.
    /// It then goes to its site without one, so that it does not hold up the jobs behind it.
    pub(crate) fn is_behind_failing(&self) -> bool {
        let Some(Flow { tenant: Some(tenant), is_proven: false, .. }) = self.flow.get() else {
            return false;
        };
        let is_admitted = self.admission.lock().is_some();
        self.is_behind_stalled() || !is_admitted && self.has_backlog(tenant, WaitReason::Connection)
    }

    /// Whether the job's domain is unproven, and stalled sessions of its tenant hold a large part of the admissions. They
    /// can keep them for minutes. So the job gets none, and counts against a buffer while it is routed and sent.
    pub(super) fn is_behind_stalled(&self) -> bool {
        let Some(Flow { class, tenant: Some(tenant), is_proven: false }) = self.flow.get() else {
            return false;
        };
        let stalled = self.window.state.lock().stalled.get(&(*class, tenant.clone())).copied();
        // A few do not count: any burst can fill the buffers for a moment.
        stalled.is_some_and(|stalled| stalled > self.window.size / IN_LINE_PART)
    }

    /// Lets the job wait in the buffer for `cause`, without its admission. Returns false if there
    /// is no room: the job must then go to the waitlist. It keeps its admission until it is stored
    /// there, which provides backpressure.
    pub(crate) fn wait_for(&self, tenant: &Tenant, cause: WaitReason) -> bool {
        let key = self.key(tenant, cause);
        let mut place = self.place.lock();
        let mut state = self.window.state.lock();
        let limit = state.buffers.limit(&key);
        let buffer = state.buffers.get(&key);
        let fits = match &*place {
            // It is next in line. Postponing it would only promote another job.
            PermitState::Buffer(own) if *own == key && ends_with_admission(cause) => {
                !state.buffers.are_overfull() || buffer.level - self.size < limit
            }
            PermitState::Buffer(own) if *own == key => buffer.level - self.size < limit,
            // A job that has not waited yet gets in line behind a backlog, unless that has nearly ended.
            PermitState::New | PermitState::Moving if buffer.has_backlog() => {
                buffer.held() < limit / 4
            }
            _ => buffer.level < limit,
        };
        if fits {
            state.buffers.add(&key, self.size);
        } else {
            state.buffers.get_mut(&key).record_backlog();
        }
        let next = if fits { PermitState::Buffer(key) } else { PermitState::Moving };
        self.leave(&std::mem::replace(&mut *place, next), &mut state);
        drop((state, place));
        if fits {
            self.release_admission();
        }
        fits
    }

    /// Like [`Self::wait_for`], for a job that is stalled in its session. Without room, it keeps its admission, or its
    /// place in another buffer.
    pub(crate) fn stall(&self, tenant: &Tenant) {
        let key = self.key(tenant, WaitReason::Connection);
        let mut place = self.place.lock();
        let mut state = self.window.state.lock();
        let fits = state.buffers.get(&key).level < state.buffers.limit(&key);
        let next = if fits {
            state.buffers.add(&key, self.size);
            PermitState::Buffer(key)
        } else if matches!(*place, PermitState::Buffer(_)) {
            return;
        } else {
            *state.stalled.entry((self.class, tenant.clone())).or_default() += self.size;
            PermitState::Stalled(tenant.clone())
        };
        self.leave(&std::mem::replace(&mut *place, next), &mut state);
        drop((state, place));
        if fits {
            self.release_admission();
        }
    }

    /// Lets another job be admitted.
    pub(crate) fn release_admission(&self) {
        let admission = self.admission.lock().take();
        drop(admission);
    }

    /// Takes the job out of its buffer, because its wait is over. If it gets no admission at once, it counts against the
    /// buffer while it is sent. So jobs that then stall cannot fill the window.
    pub(crate) fn proceed(&self) {
        let mut admission = self.admission.lock();
        if admission.is_none() && !self.is_behind_stalled() {
            *admission = self
                .flow
                .get()
                .and_then(|flow| self.window.admission.try_acquire(flow.clone(), self.size));
        }
        if admission.is_some() {
            self.leave_place();
        }
    }

    /// Ends the job's wait. Unlike a move to another buffer, this counts towards its buffer's drain rate.
    fn leave_place(&self) {
        let mut place = self.place.lock();
        if *place != PermitState::Moving {
            let before = std::mem::replace(&mut *place, PermitState::Moving);
            let mut state = self.window.state.lock();
            if let PermitState::Buffer(key) = &before {
                state.buffers.get_mut(key).left += self.size;
            }
            self.leave(&before, &mut state);
        }
    }

    fn leave(&self, place: &PermitState, state: &mut State) {
        match place {
            PermitState::Moving => return,
            PermitState::New => {
                *state.new_jobs.entry((self.lane, self.class)).or_default() -= self.size
            }
            PermitState::Stalled(tenant) => {
                *state.stalled.entry((self.class, tenant.clone())).or_default() -= self.size;
            }
            PermitState::Buffer(key) => state.buffers.remove(key, self.size),
        }
        self.window.changed.notify_waiters();
    }

    fn key(&self, tenant: &Tenant, cause: WaitReason) -> BufferKey {
        BufferKey { lane: self.lane, class: self.class, tenant: tenant.clone(), cause }
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        self.leave_place();
        let mut state = self.window.state.lock();
        if state.used >= self.window.size {
            self.window.changed.notify_waiters();
        }
        state.used -= self.size;
    }
}
