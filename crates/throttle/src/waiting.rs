//! Waits for a token in its turn, or for a slot.
//!
//! Every waiter for a token joins the path's queue, also for the first token of a connection. A waiter for a slot
//! asks again and again. In the meantime it is registered as a waiter without a slot.

use std::sync::Arc;
use std::time::Duration;

use model::Path;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::gate::Gate;
use crate::slot_ticket::SlotTicket;
use crate::throttle::Throttle;
use crate::token_queue::Ticket;
use crate::{Limits, Mode, Reason, SlotGuard, Wait, Waiter};

impl Throttle {
    /// Waits for one token of `path` for `waiter`, in the order of classes and then of arrival.
    pub async fn token(&self, path: &Path, limits: &Limits, waiter: &Arc<dyn Waiter>) {
        if limits.rate().is_none() {
            return;
        }
        let gate = self.inner.gate(path, limits);
        if gate.token_queue.is_empty() && gate.spend().is_some() {
            return;
        }
        let ticket = gate.token_queue.join(waiter);
        let mut mode = self.watch_mode();
        loop {
            ticket.turn().await;
            let class = waiter.class();
            let taken = self.inner.take_for(&gate, &gate.limits(), class).await;
            let Err(wait) = taken else {
                return ticket.served(class);
            };
            sleep_until_retry(&gate, &ticket, &mut mode, wait.retry_after).await;
        }
    }

    /// Waits for a connection on `path` for `waiter`, and the token of its first message.
    ///
    /// A waiter without a slot waits until it gets one: from Redis, or from another waiter of this worker, and then
    /// without a token. A waiter that already has a slot, or already waits for one, gets a refusal at once if all
    /// connections are in use.
    pub async fn slot(
        &self,
        path: &Path,
        limits: &Limits,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<SlotGuard, Wait> {
        let gate = self.inner.gate(path, limits);
        let wait = match self.open_in_turn(&gate, path, waiter).await {
            Err(wait) if wait.reason == Reason::ConnectionsInUse => wait,
            decided => return decided,
        };
        let Some(ticket) = SlotTicket::join(self, &gate, waiter) else {
            return Err(wait);
        };
        tokio::select! {
            biased;
            slot = ticket.assigned() => {
                Ok(SlotGuard::assigned(slot, path.clone(), Arc::clone(waiter)))
            }
            decided = self.open_later(&gate, path, waiter, wait) => decided,
        }
    }

    /// Asks for a slot after `wait`. Repeats while all connections are in use and `waiter` has
    /// mail.
    async fn open_later(
        &self,
        gate: &Gate,
        path: &Path,
        waiter: &Arc<dyn Waiter>,
        mut wait: Wait,
    ) -> Result<SlotGuard, Wait> {
        loop {
            sleep(wait.retry_after).await;
            if waiter.next_class().is_none() {
                return Err(wait);
            }
            wait = match self.open_in_turn(gate, path, waiter).await {
                Err(again) if again.reason == Reason::ConnectionsInUse => again,
                decided => return decided,
            };
        }
    }

    /// Asks for a slot. If only the token is missing, waits in the token queue while `waiter` has
    /// mail.
    async fn open_in_turn(
        &self,
        gate: &Gate,
        path: &Path,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<SlotGuard, Wait> {
        let class = waiter.class();
        if gate.limits().rate().is_none() || gate.token_queue.lets_pass(class) {
            match self.open(path, &gate.limits(), waiter).await {
                Err(wait) if wait.reason == Reason::RateLimited => {}
                decided => {
                    record_decision(gate, &decided, waiter);
                    return decided;
                }
            }
        }
        let ticket = gate.token_queue.join(waiter);
        let mut mode = self.watch_mode();
        loop {
            ticket.turn().await;
            if waiter.next_class().is_none() {
                return Err(Wait::for_token(Duration::ZERO));
            }
            match self.open(path, &gate.limits(), waiter).await {
                Err(wait) if wait.reason == Reason::RateLimited => {
                    sleep_until_retry(gate, &ticket, &mut mode, wait.retry_after).await;
                }
                decided => {
                    record_decision(gate, &decided, waiter);
                    return decided;
                }
            }
        }
    }
}

/// Counts the token that came with a slot, or records the refusal.
fn record_decision(gate: &Gate, decided: &Result<SlotGuard, Wait>, waiter: &Arc<dyn Waiter>) {
    match decided {
        Ok(_) => gate.token_queue.served(waiter.class()),
        Err(wait) => gate.record_refusal(wait.reason),
    }
}

/// Sleeps for `time` and keeps the turn. Wakes early if the mode or the limits change, or if a more
/// urgent waiter arrives.
async fn sleep_until_retry(
    gate: &Gate,
    ticket: &Ticket<'_>,
    mode: &mut watch::Receiver<Mode>,
    time: Duration,
) {
    gate.record_refusal(Reason::RateLimited);
    tokio::select! {
        () = sleep(time) => {}
        () = gate.limits_changed.notified() => {}
        _ = mode.changed() => {}
        () = ticket.wakeup() => {}
    }
}
