//! Connection slots: leases on a path's connection limit. A slot is held while its guard lives, and
//! the heartbeat renews it. When the guard is dropped, the slot goes to a waiter in this worker, or
//! back to Redis.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fair_queue::Flow;
use model::{Domain, Reply, Timestamp};
use tokio::time::{Instant, sleep};

use crate::learning::Seconds;
use crate::path_limiter::PathLimiter;
use crate::release::{Change, Release};
use crate::slot_table::SlotId;
use crate::throttle::Throttle;
use crate::waiter::Waiter;
use crate::{Address, Answer, Limits, Mode, Wait};

/// How often an idle session checks, without a wakeup, whether its slot is wanted. That changes
/// with the waiters' next messages and with the slot's age.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A session closes its connection if a pause, or a wait for a cap, lasts longer than this.
const MAX_STOP: Duration = Duration::from_secs(2);

/// How long a provider may take to notice that a connection is closed.
const LINGER: Duration = Duration::from_millis(250);

/// Below this rate, a connection keeps its first token. The next one could come too late for it.
const MAX_INTERVAL_TO_PASS_ON: Duration = Duration::from_secs(10);

/// A slot that was or may have been granted. On drop it is handed over or released, unless it was
/// withdrawn.
#[derive(Debug)]
pub(crate) struct OwnedSlot {
    throttle: Throttle,
    pub(crate) limiter: Arc<PathLimiter>,
    pub(crate) address: Address,
    /// Changes when the slot is set aside.
    id: AtomicU64,
    withdrawn: bool,
}

impl OwnedSlot {
    /// A new slot that is not requested yet.
    pub(crate) fn new(throttle: &Throttle, limiter: Arc<PathLimiter>, address: &Address) -> Self {
        let id = throttle.inner.next_slot();
        Self::of(throttle, limiter, address, id)
    }

    /// Takes ownership of slot `id`. It must have no other owner.
    pub(crate) fn of(
        throttle: &Throttle,
        limiter: Arc<PathLimiter>,
        address: &Address,
        id: SlotId,
    ) -> Self {
        Self {
            throttle: throttle.clone(),
            limiter,
            address: address.clone(),
            id: id.into(),
            withdrawn: false,
        }
    }

    pub(crate) fn id(&self) -> SlotId {
        self.id.load(Ordering::Relaxed)
    }

    fn is_aside(&self) -> bool {
        self.limiter.slot_table().aside.contains(self.id())
    }

    /// Exchanges the slot for a new one that is set aside.
    fn set_aside(&self) {
        let Self { throttle, limiter, address, .. } = self;
        let aside = throttle.inner.next_slot();
        let id = self.id.swap(aside, Ordering::Relaxed);
        limiter.slot_table().vacate(id, aside, address);
        let _ = throttle.releases.send(Release::new(limiter, aside, address, Change::SetAside));
        drop(Self::of(throttle, Arc::clone(limiter), address, id));
    }

    /// Marks the slot as denied, so that dropping it releases nothing.
    pub(crate) fn withdraw(&mut self) {
        self.withdrawn = true;
    }

    /// Whether Redis renewed the slot within three quarters of its TTL. A heartbeat comes every
    /// third of the TTL, and the last quarter is for closing the connection.
    fn is_renewed(&self) -> bool {
        let slot_ttl = self.throttle.inner.settings.slot_ttl;
        let slot_table = self.limiter.slot_table();
        slot_table.is_renewed(self.id(), slot_ttl.mul_f64(0.75))
    }
}

impl Drop for OwnedSlot {
    fn drop(&mut self) {
        let id = self.id();
        let limit = self.limiter.limits().connections();
        // During a block, only the token queue decides who connects.
        let may_hand_over = self.is_renewed() && !self.limiter.is_blocked();
        if self.withdrawn || may_hand_over && self.limiter.slot_table().hand_over(id, limit) {
            return;
        }
        let release = Release::new(&self.limiter, id, &self.address, Change::Free);
        self.limiter.slot_table().release(id);
        // If the heartbeat has ended, the slot expires in Redis.
        let _ = self.throttle.releases.send(release);
    }
}

/// The right to have one connection open on a path, and to send over it.
#[derive(Debug)]
pub struct SlotGuard {
    slot: OwnedSlot,
    waiter: Arc<dyn Waiter>,
    granted_at: Instant,
    /// The end of the last pause before the grant. A later pause voids the first token.
    last_pause: Seconds,
    /// Whether the slot came with a token that is still unused.
    has_first_token: AtomicBool,
    /// Whether the session has taken a token for a message.
    has_served: AtomicBool,
}

impl SlotGuard {
    /// A slot that was granted to `waiter` with the token of its first message.
    pub(crate) fn granted(slot: OwnedSlot, waiter: Arc<dyn Waiter>) -> Self {
        Self { has_first_token: AtomicBool::new(true), ..Self::assigned(slot, waiter) }
    }

    /// A slot that another waiter of this worker has given up for `waiter`.
    pub(crate) fn assigned(slot: OwnedSlot, waiter: Arc<dyn Waiter>) -> Self {
        let last_pause = slot.limiter.tracker().state.pace.valid_from();
        Self {
            slot,
            last_pause,
            waiter,
            granted_at: Instant::now(),
            has_first_token: AtomicBool::new(false),
            has_served: AtomicBool::new(false),
        }
    }

    /// Whether this worker still has the slot, with a safety margin. If not, another worker may get it: finish the
    /// current message and close the connection.
    pub fn is_valid(&self) -> bool {
        let inner = &self.slot.throttle.inner;
        let limiter = &self.slot.limiter;
        let id = self.slot.id();
        let is_within_share =
            || limiter.is_within_share(id, &inner.share(limiter, &limiter.limits()));
        if self.slot.is_aside() {
            // `take_back` decides.
            return true;
        }
        if inner.limits_slots_locally() {
            return is_within_share();
        }
        if self.slot.is_renewed() {
            return true;
        }
        match inner.link.mode() {
            Mode::Shared => false,
            Mode::Local => is_within_share(),
        }
    }

    /// Whether another worker, or another waiter of this worker, has no slot and needs this one. If so, finish the
    /// current message and close the connection. Another waiter gets the slot only after a message was sent with it,
    /// so that no connection is useless.
    ///
    /// The same applies if the ceiling for connections was lowered, or if the path is paused or capped for long.
    /// During a block, each connection carries one probe, so that refused mail cannot occupy the slots.
    pub fn is_wanted(&self) -> bool {
        let has_served = self.has_served.load(Ordering::Relaxed);
        if has_served && self.slot.limiter.is_blocked() {
            return true;
        }
        let stop = self.slot.limiter.check_open(&self.waiter);
        let mut slot_table = self.slot.limiter.slot_table();
        let id = self.slot.id();
        stop.is_err_and(|wait| wait.retry_after > MAX_STOP)
            || slot_table.is_revoked(id)
            || !slot_table.aside.contains(id) && slot_table.should_yield_to_worker(id)
            || has_served && slot_table.should_yield_to_waiter(id)
    }

    /// Sets the slot aside, because its MX host is slow: frees the slot and its unused token for
    /// other MX hosts. The connection stays open, and counts only against further connections to
    /// the same address (ADR 65).
    pub fn set_aside(&self) {
        if !self.slot.is_aside() {
            self.release_token();
            self.slot.set_aside();
        }
    }

    /// Undoes [`set_aside`](Self::set_aside), after a message. If this returns false, others need the slot: close the
    /// connection.
    pub async fn take_back(&self) -> bool {
        !self.slot.is_aside() || self.slot.throttle.take_back(&self.slot, &self.waiter).await
    }

    /// How many slots of the path this worker has set aside.
    pub fn slots_aside(&self) -> usize {
        self.slot.limiter.slot_table().aside.len()
    }

    /// Passes the token that came with the slot on to other mail, if it is still unused.
    pub fn release_token(&self) {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        let rate = limiter.limits().rate();
        if rate.is_some_and(|rate| rate.interval() <= MAX_INTERVAL_TO_PASS_ON)
            && self.take_first_token()
        {
            limiter.pass_on(throttle.inner.settings.slot_ttl);
        }
    }

    /// Waits until the slot is wanted, for an idle session.
    pub async fn wanted(&self) {
        loop {
            let slot_wanted = self.slot.limiter.slot_wanted.notified();
            if self.is_wanted() {
                return;
            }
            tokio::select! {
                () = slot_wanted => {}
                () = sleep(RECHECK_INTERVAL) => {}
            }
        }
    }

    /// Whether refusals change the limits of its path.
    pub fn is_learning(&self) -> bool {
        self.slot.limiter.limits().is_learning()
    }

    /// Whether a rate limit was detected on its path from failures that name no limit.
    pub fn has_implicit_limit(&self) -> bool {
        let tracker = self.slot.limiter.tracker();
        tracker.state.pace.unnamed.limit().is_some()
    }

    /// How many messages its connection may carry.
    pub fn max_messages(&self) -> u32 {
        self.slot.limiter.limits().messages_per_connection
    }

    /// Asks for a token for the next message: the one that came with the slot, or else [`Throttle::take`].
    pub async fn take(&self, limits: &Limits) -> Result<(), Wait> {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        throttle.inner.set_limits(limiter, limits);
        if !self.first_token().await {
            throttle.inner.take(limiter, &self.waiter).await?;
        }
        self.has_served.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Waits for a token for the next message: the one that came with the slot, or else [`Throttle::token`].
    pub async fn token(&self, limits: &Limits) {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        throttle.inner.set_limits(limiter, limits);
        if !self.first_token().await {
            throttle.token_at(limiter, &self.waiter).await;
        }
        self.has_served.store(true, Ordering::Relaxed);
    }

    /// Reports that the last token was not used for an attempt, so that it does not count against
    /// the caps.
    pub fn refund(&self) {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        for limiter in std::iter::once(limiter).chain(limiter.group()) {
            limiter.tracker().refund();
            throttle.inner.mark_active(limiter);
        }
    }

    /// Learns from the reply to an attempt that got its token at `began`.
    pub async fn record(&self, answer: Answer<'_>, began: Timestamp) {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        throttle.inner.record(limiter, answer, began).await;
    }

    /// Records that the provider has refused mail of `flow` to `domain`. From now on, a pause of the path holds
    /// that mail. After a few domains, it holds all mail of the flow.
    pub fn record_refused_mail(&self, flow: &Flow, domain: &Domain) {
        self.slot.limiter.tracker().refused_mail.record(flow, domain);
    }

    /// Learns that the provider has refused this slot's connection as one too many. The slot is then void. Returns
    /// how many other connections are open.
    pub async fn record_too_many_connections(&self, reply: &Reply) -> u32 {
        let inner = &self.slot.throttle.inner;
        inner.record_refused_connection(&self.slot, reply).await
    }

    /// Releases the slot after its connection was closed. If the provider limits connections, waits
    /// briefly first, so that the provider notices the close and does not refuse the next
    /// connection.
    pub async fn release(self) {
        let is_counted = self.slot.limiter.tracker().state.connections.was_refused();
        if is_counted {
            sleep(LINGER).await;
        }
    }

    /// Takes the token that came with the slot, unless it has expired. It expires after one slot
    /// TTL.
    fn take_first_token(&self) -> bool {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        self.has_first_token.swap(false, Ordering::Relaxed)
            && self.granted_at.elapsed() < throttle.inner.settings.slot_ttl
            && limiter.tracker().state.pace.valid_from() < self.last_pause + 0.001
    }

    /// Takes the token that came with the slot, and counts its message.
    async fn first_token(&self) -> bool {
        let OwnedSlot { throttle, limiter, .. } = &self.slot;
        self.take_first_token() && throttle.inner.count_message(limiter, &self.waiter).await.is_ok()
    }
}
