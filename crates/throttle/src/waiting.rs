//! Waits for a token in fair order, or for a slot.
//!
//! Every waiter for a token joins the path's queue, also for the first token of a connection. A
//! waiter for a slot polls Redis, unless many others do. In the meantime it is registered as a
//! waiter without a slot.

mod slot_ticket;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use self::slot_ticket::SlotTicket;
use crate::path_limiter::PathLimiter;
use crate::throttle::Throttle;
use crate::token_queue::Ticket;
use crate::{Address, Limits, Mode, Reason, Scope, SlotGuard, Target, Wait, Waiter};

/// How often a waiter checks whether a pause or a cap still applies. Another worker may end it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// About this many randomly chosen waiters without a slot keep polling Redis for one. A provider
/// can have thousands of sites. The others lose nothing: a released slot goes to the next waiter in
/// fair order.
const ASKING_WAITERS: usize = 16;
/// When the pause of a block ends, all waiters ask for the one probe at once. Each waits this long in the token queue,
/// so that fair queuing decides among them. The jitter decides among workers.
const PROBE_DELAY_MILLIS: Range<u64> = 50..150;

impl Throttle {
    /// Waits for one token of a path or a sending domain for `waiter`, in the order of fair queuing.
    /// Also waits for the end of a pause, and for room under the caps.
    pub async fn token(&self, scope: impl Into<Scope>, limits: &Limits, waiter: &Arc<dyn Waiter>) {
        let limiter = self.inner.limiter(scope.into(), limits);
        self.token_at(&limiter, waiter).await;
    }

    pub(crate) async fn token_at(&self, limiter: &Arc<PathLimiter>, waiter: &Arc<dyn Waiter>) {
        if self.inner.take_at_once(limiter) {
            return;
        }
        let ticket = limiter.token_queue.join(waiter);
        let mut mode = self.watch_mode();
        loop {
            ticket.turn().await;
            let time = match self.inner.admit_message(limiter, waiter).await {
                Ok(()) => return limiter.token_queue.served(waiter),
                Err(wait) if wait.reason == Reason::RateLimited => wait.retry_after,
                Err(wait) => wait.retry_after.min(RECHECK_INTERVAL),
            };
            sleep_until_retry(limiter, &ticket, &mut mode, time).await;
        }
    }

    /// Waits for a connection to `target` for `waiter`, and the token of its first message.
    ///
    /// A waiter without a slot waits until it gets one: from Redis, or from another waiter of this
    /// worker, and then without a token. A waiter that already has a slot, or already waits for
    /// one, is denied at once if all connections are in use. Every waiter is denied during a pause,
    /// if a cap is used up, and if all connections of its MX host are set aside.
    pub async fn slot(
        &self,
        target: impl Into<Target>,
        limits: &Limits,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<SlotGuard, Wait> {
        let Target { path, address } = target.into();
        let limiter = self.inner.limiter(Scope::Path(path), limits);
        let wait = match self.open_in_turn(&limiter, &address, waiter).await {
            Err(wait) if wait.reason == Reason::ConnectionsInUse => wait,
            decided => return decided,
        };
        let Some(ticket) = SlotTicket::join(self, &limiter, &address, waiter) else {
            return Err(wait);
        };
        tokio::select! {
            biased;
            slot = ticket.assigned() => {
                Ok(SlotGuard::assigned(slot, Arc::clone(waiter)))
            }
            decided = self.open_later(&limiter, &address, waiter, wait) => decided,
        }
    }

    /// Asks for a slot after `wait`. Repeats while all connections are in use and `waiter` has
    /// mail.
    async fn open_later(
        &self,
        limiter: &Arc<PathLimiter>,
        address: &Address,
        waiter: &Arc<dyn Waiter>,
        mut wait: Wait,
    ) -> Result<SlotGuard, Wait> {
        loop {
            sleep(wait.retry_after).await;
            if waiter.next_class().is_none() {
                return Err(wait);
            }
            if rand::random_range(0..limiter.slot_table().waiters().max(1)) >= ASKING_WAITERS {
                wait = Wait::for_connection(Duration::MAX);
                continue;
            }
            wait = match self.open_in_turn(limiter, address, waiter).await {
                Err(again) if again.reason == Reason::ConnectionsInUse => again,
                decided => return decided,
            };
        }
    }

    /// Asks for a slot. If only the token is missing, waits in the token queue while `waiter` has
    /// mail. During a block, always joins that queue first.
    async fn open_in_turn(
        &self,
        limiter: &Arc<PathLimiter>,
        address: &Address,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<SlotGuard, Wait> {
        self.inner.mark_active(limiter);
        limiter.check_open(waiter)?;
        let is_probe = limiter.is_blocked();
        let may_skip_queue =
            limiter.limits().rate().is_none() || limiter.token_queue.may_skip_queue(waiter.class());
        if may_skip_queue && !is_probe {
            match self.open_at(limiter, address, waiter).await {
                Err(wait) if wait.reason == Reason::RateLimited => {}
                decided => {
                    count_grant(limiter, &decided, waiter);
                    return decided;
                }
            }
        }
        let ticket = limiter.token_queue.join(waiter);
        if is_probe {
            let delay = Duration::from_millis(rand::random_range(PROBE_DELAY_MILLIS));
            sleep(delay).await;
        }
        let mut mode = self.watch_mode();
        loop {
            ticket.turn().await;
            if waiter.next_class().is_none() {
                return Err(Wait::for_token(Duration::ZERO));
            }
            match self.open_at(limiter, address, waiter).await {
                Err(wait) if wait.reason == Reason::RateLimited => {
                    sleep_until_retry(limiter, &ticket, &mut mode, wait.retry_after).await;
                }
                decided => {
                    count_grant(limiter, &decided, waiter);
                    return decided;
                }
            }
        }
    }
}

/// Counts the token that came with a slot.
fn count_grant(limiter: &PathLimiter, decided: &Result<SlotGuard, Wait>, waiter: &Arc<dyn Waiter>) {
    if decided.is_ok() {
        limiter.token_queue.served(waiter);
        if limiter.is_blocked() {
            limiter.token_queue.alternate_classes();
        }
    }
}

/// Sleeps for `time` and keeps the turn. Wakes early if the mode or the limits change, or if a more
/// urgent waiter arrives.
async fn sleep_until_retry(
    limiter: &PathLimiter,
    ticket: &Ticket<'_>,
    mode: &mut watch::Receiver<Mode>,
    time: Duration,
) {
    tokio::select! {
        () = sleep(time) => {}
        () = limiter.limits_changed.notified() => {}
        _ = mode.changed() => {}
        () = ticket.wakeup() => {}
    }
}
