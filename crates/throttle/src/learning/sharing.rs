//! Synchronizes the learned state of scopes among workers.
//!
//! A worker applies the rules to its own copy, and stores the result in Redis with
//! compare-and-swap. On a conflict, it adopts the newer version and retries. So all workers learn
//! as one sender, and a flushed Redis gets the state back with the next change. While Redis is
//! down, each worker continues with its copy: it may lower a limit, but never raises one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use model::{Class, Clock as _, Reply, SystemClock, Timestamp};

use super::state::State;
use super::tracker::{Answer, Change};
use super::{Seconds, seconds};
use crate::link::Unavailable;
use crate::path_limiter::PathLimiter;
use crate::path_use::PathUse;
use crate::slot::OwnedSlot;
use crate::throttle::{Inner, Throttle};
use crate::{Limits, Scope};

/// How often a worker synchronizes the scopes that it uses. Refusals are synchronized at once.
const INTERVAL: Duration = Duration::from_millis(250);
/// How many scopes are synchronized concurrently.
const CONCURRENCY: usize = 32;
/// The maximum number of compare-and-swap attempts for one change.
const MAX_TRIES: usize = 16;

/// Looks up the snapshot of a scope's state that is kept outside Redis.
pub(crate) struct Backup(Box<StateLookup>);
type StateLookup = dyn Fn(&Scope) -> Option<Arc<State>> + Send + Sync;

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Backup")
    }
}

pub(crate) fn now() -> Seconds {
    seconds(SystemClock.now())
}

impl Throttle {
    /// Sets the lookup for saved snapshots of the states from [`take_changed`](Self::take_changed).
    /// With them, a state survives the simultaneous loss of Redis and its workers. `find` must not
    /// block. Only the first call has an effect.
    pub fn restore_from(
        &self,
        find: impl Fn(&Scope) -> Option<Arc<State>> + Send + Sync + 'static,
    ) {
        let _ = self.inner.backup.set(Backup(Box::new(find)));
    }

    /// The states that this worker has changed since the last call.
    pub fn take_changed(&self) -> Vec<State> {
        let changed = std::mem::take(&mut *self.inner.changed.lock());
        let limiters = changed.iter().filter_map(|scope| self.inner.existing_limiter(scope));
        limiters.map(|limiter| limiter.tracker().state.clone()).collect()
    }

    /// Learns from the reply to an attempt in `scope` that began at `began`.
    pub async fn record(
        &self,
        scope: Scope,
        limits: &Limits,
        answer: Answer<'_>,
        began: Timestamp,
    ) {
        let limiter = self.inner.limiter(scope, limits);
        self.inner.record(&limiter, answer, began).await;
    }

    /// Resets the learned limits of `scope`, for all workers. The counters of caps are kept.
    pub async fn reset(&self, scope: Scope, limits: &Limits) {
        let limiter = self.inner.limiter(scope, limits);
        limiter.tracker().observations.is_reset = true;
        self.inner.share_state(&limiter, None).await;
    }
}

impl Inner {
    pub(crate) async fn record(
        &self,
        limiter: &Arc<PathLimiter>,
        answer: Answer<'_>,
        began: Timestamp,
    ) {
        self.mark_active(limiter);
        let is_urgent = limiter.tracker().record(answer, began);
        if is_urgent {
            Box::pin(self.share_state(limiter, None)).await;
        }
    }

    /// Records that the provider refused a connection as one too many, and frees its slot. Returns
    /// how many other connections are open.
    pub(crate) async fn record_refused_connection(&self, slot: &OwnedSlot, reply: &Reply) -> u32 {
        let limiter = &slot.limiter;
        let id = slot.id();
        limiter.slot_table().release(id);
        let mut open = Err(Unavailable);
        if let Some(connection) = self.link.connection() {
            let aside_key = limiter.aside_key(&slot.address);
            let script = self.scripts.refused(&limiter.slots_key, &aside_key, &self.member(id));
            open = self.link.run_script(&connection, &script).await;
        }
        let own = || {
            let slot_table = limiter.slot_table();
            (slot_table.len() + slot_table.aside.at(&slot.address)) as u32 * self.workers()
        };
        let open = open.unwrap_or_else(|Unavailable| own());
        if open > 0 {
            let mut tracker = limiter.tracker();
            tracker.observations.open_when_refused = Some(open);
            tracker.record_reply(reply);
        }
        self.share_state(limiter, None).await;
        open
    }

    /// Includes `limiter` in the next synchronization round.
    pub(crate) fn mark_active(&self, limiter: &Arc<PathLimiter>) {
        if limiter.activate() {
            self.active.lock().push(Arc::clone(limiter));
            self.activated.notify_one();
        }
    }

    /// Synchronizes the states of the scopes in use, forever.
    pub(crate) async fn run_state_sync(&self) {
        loop {
            self.activated.notified().await;
            tokio::time::sleep(INTERVAL).await;
            let active = std::mem::take(&mut *self.active.lock());
            let share = |limiter: Arc<PathLimiter>| async move {
                limiter.deactivate();
                self.share_state(&limiter, None).await;
            };
            stream::iter(active).for_each_concurrent(CONCURRENCY, share).await;
        }
    }

    /// Adopts the snapshot of the limiter's state, if it is newer.
    pub(crate) fn restore(&self, limiter: &PathLimiter) {
        if let Some(state) = self.backup.get().and_then(|backup| backup.0(&limiter.scope)) {
            limiter.tracker().merge(&state, now());
            limiter.refresh();
        }
    }

    /// Synchronizes the limiter's state through Redis. Also gets a reservation under the caps for
    /// mail of the `wanted` class.
    pub(crate) async fn share_state(&self, limiter: &PathLimiter, wanted: Option<Class>) {
        let _sharing = limiter.sharing_lock.lock().await;
        if wanted.is_some_and(|class| limiter.tracker().has_reservation(class)) {
            return;
        }
        self.restore(limiter);
        limiter.tracker().state.forget_old(now());
        let Some(mut change) = limiter.tracker().take_change(wanted) else {
            return;
        };
        // While workers use their local shares, a wait does not show that the full rate is too low.
        change.observations.replies.waited &= !limiter.uses_share();
        let is_stored = self.store(limiter, &change).await.is_ok();
        if !is_stored && !change.is_empty() {
            change.observations.waited_for_connection = false;
            // Other workers are sending too, and cannot report how much.
            let senders = match limiter.path_use() {
                PathUse::Among(users) => users,
                PathUse::Newcomer => self.workers(),
            };
            let mut tracker = limiter.tracker();
            let now = now();
            let proposal = tracker.propose(&change, senders, now);
            tracker.commit(proposal, now);
        }
        if !change.is_empty() {
            self.changed.lock().insert(limiter.scope.clone());
        }
        limiter.refresh();
    }

    /// Applies `change` to the newest state in Redis. An empty change only reads.
    async fn store(&self, limiter: &PathLimiter, change: &Change) -> Result<(), Unavailable> {
        let connection = self.link.connection().ok_or(Unavailable)?;
        for _ in 0..MAX_TRIES {
            let now = now();
            let proposal = limiter.tracker().propose(change, 1, now);
            let bytes = (!change.is_empty()).then(|| proposal.0.to_bytes());
            let script = self.scripts.swap(&limiter.state_key, proposal.0.version, bytes);
            let newer: Option<(u64, Vec<u8>)> = self.link.run_script(&connection, &script).await?;
            let mut tracker = limiter.tracker();
            match newer {
                Some((version, bytes)) => {
                    if let Ok(state) = State::read(&bytes) {
                        tracker.merge(&state, now);
                    }
                    // A state that cannot be read is replaced.
                    tracker.state.version = tracker.state.version.max(version);
                }
                None if change.is_empty() => {}
                None => {
                    tracker.commit(proposal, now);
                    break;
                }
            }
            if change.is_empty() {
                break;
            }
        }
        Ok(())
    }
}
