//! A semaphore that grants permits in fair order.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{FairQueue, Flow};

/// 1/`RESERVE` of the permits is reserved for sparse flows.
const RESERVE: u64 = 3;
/// A flow is sparse while it holds at most 1/`SPARSE_SHARE` of the free permits. So the reserve
/// always has room for another flow.
const SPARSE_SHARE: u64 = 4;

/// A semaphore with a [`FairQueue`] of waiters. Cheap to clone.
///
/// A fair order alone does not help if other flows hold all permits for a long time. So the last
/// third is reserved for sparse flows, those that hold few permits. They rarely wait at all.
#[derive(Debug, Clone)]
pub struct FairSemaphore(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    capacity: u64,
    used: u64,
    held: BTreeMap<Flow, u64>,
    waiters: FairQueue<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    amount: u64,
    grant: oneshot::Sender<FairPermit>,
}

/// Permits of a [`FairSemaphore`]. Dropping this returns them.
#[derive(Debug)]
pub struct FairPermit {
    semaphore: FairSemaphore,
    flow: Flow,
    amount: u64,
}

impl FairSemaphore {
    /// A semaphore with `capacity` permits, of which one flow can get two thirds.
    pub fn new(capacity: u64) -> Self {
        let held = BTreeMap::new();
        let state =
            State { capacity: capacity.max(1), used: 0, held, waiters: FairQueue::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Waits for `amount` permits, capped at the maximum that one flow can get. Cancel-safe.
    pub async fn acquire(&self, flow: Flow, amount: u64) -> FairPermit {
        let (grant, granted) = oneshot::channel();
        {
            let mut state = self.0.lock();
            let amount = amount.min(state.unreserved());
            state.waiters.push(flow, amount, Waiter { amount, grant });
        }
        self.grant();
        match granted.await {
            Ok(permit) => permit,
            // `self` keeps the waiter, which leaves only with a permit.
            Err(_) => std::future::pending().await,
        }
    }

    /// Acquires `amount` permits without waiting. `None` if they are not free, or if others are
    /// waiting for them.
    pub fn try_acquire(&self, flow: Flow, amount: u64) -> Option<FairPermit> {
        let mut state = self.0.lock();
        let is_free = state.waiters.is_empty() && state.used + amount <= state.unreserved();
        is_free.then(|| {
            state.count(&flow, amount);
            FairPermit { semaphore: self.clone(), flow, amount }
        })
    }

    /// Whether `flow` has so many requests queued that more would get it no more permits. Permits come back in bursts,
    /// so a flow loses turns to longer queues until its own covers its share of a burst.
    pub fn is_backlogged(&self, flow: &Flow) -> bool {
        let state = self.0.lock();
        let queued = state.waiters.len_of(flow);
        let burst = state.waiters.len().min(state.unreserved() as usize);
        queued > 0 && queued * state.waiters.firsts().count() >= burst
    }

    fn grant(&self) {
        while let Some((flow, Waiter { amount, grant })) = self.next() {
            // If the waiter has just gone, this drops the permit again.
            let _ = grant.send(FairPermit { semaphore: self.clone(), flow, amount });
        }
    }

    /// Takes the next waiter that gets its permits, and counts them.
    fn next(&self) -> Option<(Flow, Waiter)> {
        let mut state = self.0.lock();
        loop {
            let flow = state.next_flow()?.clone();
            let waiter = state.waiters.pop_from(&flow)?;
            if !waiter.grant.is_closed() {
                state.count(&flow, waiter.amount);
                return Some((flow, waiter));
            }
        }
    }
}

impl State {
    fn count(&mut self, flow: &Flow, amount: u64) {
        self.used += amount;
        *self.held.entry(flow.clone()).or_default() += amount;
    }

    fn unreserved(&self) -> u64 {
        self.capacity - self.capacity / RESERVE
    }

    /// The flow to serve next. Only sparse flows may overtake it, because small requests could
    /// otherwise starve a large one.
    fn next_flow(&self) -> Option<&Flow> {
        let fits = |waiter: &Waiter, limit| self.used + waiter.amount <= limit;
        let is_sparse = |flow: &Flow| {
            let held = self.held.get(flow).copied().unwrap_or_default();
            held <= (self.capacity - self.used) / SPARSE_SHARE
        };
        let in_turn = self.waiters.next(|_, _| true);
        let in_turn = in_turn.filter(|(_, waiter)| fits(waiter, self.unreserved()));
        let sparse = || self.waiters.next(|flow, it| is_sparse(flow) && fits(it, self.capacity));
        in_turn.or_else(sparse).map(|(flow, _)| flow)
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let mut state = self.semaphore.0.lock();
        state.used -= self.amount;
        match state.held.get_mut(&self.flow) {
            Some(held) if *held > self.amount => *held -= self.amount,
            Some(_) | None => drop(state.held.remove(&self.flow)),
        }
        drop(state);
        self.semaphore.grant();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::round_robin::tests::flow;

    /// All permits that `tenant` gets without waiting.
    fn all(semaphore: &FairSemaphore, tenant: &str) -> Vec<FairPermit> {
        std::iter::from_fn(|| semaphore.acquire(flow(tenant), 1).now_or_never()).collect()
    }

    #[test]
    fn the_reserve_is_for_sparse_flows() {
        let semaphore = FairSemaphore::new(480);
        let first = all(&semaphore, "acme");
        let second = all(&semaphore, "shop");
        assert_eq!((first.len(), second.len()), (320, 33));
        drop((first, second));
        assert_eq!(all(&semaphore, "shop").len(), 320, "cancelled waiters keep no permit");
    }

    #[test]
    fn small_amounts_do_not_starve_a_large_one() {
        let semaphore = FairSemaphore::new(480);
        let _not_sparse = semaphore.acquire(flow("films"), 60).now_or_never();
        let mut small = all(&semaphore, "acme");
        let mut large = Box::pin(semaphore.acquire(flow("films"), 50));
        for _ in 0..50 {
            assert!((&mut large).now_or_never().is_none());
            assert!(all(&semaphore, "acme").is_empty());
            small.pop();
        }
        assert!(large.now_or_never().is_some());
    }

    #[test]
    fn a_short_queue_is_no_backlog_beside_a_long_one() {
        for (long, short, expected) in [(0, 1, true), (100, 1, false), (100, 16, true)] {
            let semaphore = FairSemaphore::new(48);
            let _held = [("acme", 16), ("shop", 16)]
                .map(|(tenant, amount)| semaphore.try_acquire(flow(tenant), amount).unwrap());
            let tenants =
                std::iter::repeat_n("acme", long).chain(std::iter::repeat_n("shop", short));
            let mut queued =
                Vec::from_iter(tenants.map(|it| semaphore.acquire(flow(it), 1).boxed()));
            assert!(queued.iter_mut().all(|request| request.now_or_never().is_none()));
            assert_eq!(semaphore.is_backlogged(&flow("shop")), expected, "{long} and {short}");
        }
    }

    #[test]
    fn any_amount_fits_alone() {
        assert!(FairSemaphore::new(3).acquire(flow("acme"), 100).now_or_never().is_some());
    }
}
