//! The slots of one path in this worker: which waiter has each slot, and which waiters have none.
//!
//! Has no I/O. Asks the waiters only for the flow of their mail.
//!
//! When a slot becomes free, it goes to a waiter without a slot, without a request to Redis. If another waiter has to
//! give up a slot for it, this is decided when that waiter asks whether it may keep its slot.

mod aside;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fair_queue::RoundRobin;
use model::Class;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::aside::SetAsideSlots;
use crate::Address;
use crate::waiter::Waiter;

/// A slot's number within this process. Older slots have lower numbers.
pub(crate) type SlotId = u64;
/// The number of a waiter without a slot. Older waiters have lower numbers.
pub(crate) type SlotWaiterId = u64;

/// How long a busy waiter keeps a slot before it yields to the same or a lower class. A provider
/// can have hundreds of small sites, and one connection per message would cost more than the wait.
pub(crate) const MIN_SLOT_TIME: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct SlotTable {
    /// The slots that count for the whole path.
    slots: BTreeMap<SlotId, SlotEntry>,
    pub(crate) aside: SetAsideSlots,
    slot_waiters: BTreeMap<SlotWaiterId, SlotWaiter>,
    next_slot_waiter: SlotWaiterId,
    /// Decides which flow gets the next free slot.
    turns: RoundRobin,
    preemption: Preemption,
    /// When each slot that no new one has replaced was released, the latest last.
    released_at: Vec<Instant>,
}

/// The state of another worker's preemption request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Preemption {
    None,
    /// The first session that checks must yield its slot. Other sessions may be busy for a long
    /// time.
    Requested,
    /// This slot yields to the other worker.
    Yielding(SlotId),
}

#[derive(Debug)]
struct SlotEntry {
    address: Address,
    waiter: Arc<dyn Waiter>,
    /// When the waiter got the slot.
    since: Instant,
    renewed: Instant,
    /// Whether it was granted under a ceiling that has been lowered since.
    is_revoked: bool,
    /// Whether its connection goes on, with a slot that is set aside.
    is_vacated: bool,
}

#[derive(Debug)]
struct SlotWaiter {
    address: Address,
    waiter: Arc<dyn Waiter>,
    /// The slot that will be given up for this waiter.
    yielding_slot: Option<SlotId>,
    /// The slot that was handed over to this waiter and is not taken yet.
    assigned: Option<SlotId>,
    wakeup: Arc<Notify>,
}

impl SlotTable {
    pub(crate) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            aside: SetAsideSlots::default(),
            slot_waiters: BTreeMap::new(),
            next_slot_waiter: 0,
            turns: RoundRobin::default(),
            preemption: Preemption::None,
            released_at: Vec::new(),
        }
    }

    /// Adds a slot that was granted to `waiter` at `at`.
    pub(crate) fn insert(
        &mut self,
        id: SlotId,
        address: &Address,
        waiter: &Arc<dyn Waiter>,
        at: Instant,
    ) {
        self.aside.remove(id);
        let entry = SlotEntry {
            address: address.clone(),
            waiter: Arc::clone(waiter),
            since: at,
            renewed: at,
            is_revoked: false,
            is_vacated: false,
        };
        self.slots.insert(id, entry);
        self.released_at.pop();
    }

    /// Records a renewal, unless the slot was released in the meantime.
    pub(crate) fn renewed(&mut self, id: SlotId, at: Instant) {
        if let Some(entry) = self.slots.get_mut(&id) {
            entry.renewed = at;
        }
    }

    /// Whether slot `id` was renewed within `time`.
    pub(crate) fn is_renewed(&self, id: SlotId, time: Duration) -> bool {
        let entry = self.slots.get(&id);
        entry.is_some_and(|entry| entry.renewed.elapsed() < time)
    }

    /// Gives the connection of slot `id` the new slot `aside`. Slot `id` must be handed over or released next.
    pub(crate) fn vacate(&mut self, id: SlotId, aside: SlotId, address: &Address) {
        self.aside.insert(aside, address);
        if let Some(entry) = self.slots.get_mut(&id) {
            entry.is_vacated = true;
        }
    }

    pub(crate) fn release(&mut self, id: SlotId) {
        if self.aside.remove(id) {
            return;
        }
        if self.slots.remove(&id).is_some() {
            self.released_at.push(Instant::now());
        }
        self.stop_yielding(id);
        if self.is_for_other_worker(id) {
            self.preemption = Preemption::None;
        }
    }

    /// Makes all slots go back to Redis, which grants new ones under a lowered ceiling.
    pub(crate) fn revoke_all(&mut self) {
        self.slots.values_mut().for_each(|entry| entry.is_revoked = true);
    }

    pub(crate) fn is_revoked(&self, id: SlotId) -> bool {
        self.slots.get(&id).is_some_and(|entry| entry.is_revoked)
    }

    pub(crate) fn ids(&self) -> Vec<SlotId> {
        self.slots.keys().copied().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The number of waiters without a slot.
    pub(crate) fn waiters(&self) -> usize {
        self.slot_waiters.len()
    }

    /// Whether slot `id` is one of the `count` oldest.
    pub(crate) fn is_among_oldest(&self, id: SlotId, count: u32) -> bool {
        self.slots.range(..id).count() < count as usize
    }

    /// Whether this worker had more slots within the last `time` than it has now. A new slot then
    /// replaces a released one.
    pub(crate) fn released_recently(&self, time: Duration) -> bool {
        self.released_at.last().is_some_and(|at| at.elapsed() <= time)
    }

    /// Sets or clears another worker's preemption request. Each request preempts one slot.
    pub(crate) fn set_preemption(&mut self, is_wanted: bool) {
        self.preemption = if is_wanted { Preemption::Requested } else { Preemption::None };
    }

    /// Whether slot `id` must yield to another worker. If so, no other slot has to.
    pub(crate) fn should_yield_to_worker(&mut self, id: SlotId) -> bool {
        let is_wanted = self.is_for_other_worker(id);
        if is_wanted {
            self.preemption = Preemption::Yielding(id);
        }
        is_wanted
    }

    /// Whether slot `id` goes to another worker when it becomes free.
    fn is_for_other_worker(&self, id: SlotId) -> bool {
        match self.preemption {
            Preemption::None => false,
            Preemption::Requested => true,
            Preemption::Yielding(yielding_slot) => yielding_slot == id,
        }
    }

    /// Whether slot `id` must yield to a waiter without a slot. Each waiter preempts one slot.
    ///
    /// An idle slot yields at once, and bulk yields to transactional mail at once. Other slots
    /// yield after [`MIN_SLOT_TIME`].
    pub(crate) fn should_yield_to_waiter(&mut self, id: SlotId) -> bool {
        if self.slot_waiters.is_empty() {
            return false;
        }
        if self.slot_waiters.values().any(|slot_waiter| slot_waiter.yielding_slot == Some(id)) {
            return true;
        }
        let Some(entry) = self.slots.get(&id) else {
            return false;
        };
        let is_protected = entry.since.elapsed() < MIN_SLOT_TIME;
        let holder = entry.waiter.next_class();
        let yields_to = |slot_waiter: &SlotWaiter| match (holder, slot_waiter.waiter.class()) {
            (None, _) | (Some(Class::Bulk), Class::Transactional) => true,
            (Some(Class::Transactional), _) | (Some(Class::Bulk), Class::Bulk) => !is_protected,
        };
        let needs_slot = |slot_waiter: &&mut SlotWaiter| {
            slot_waiter.yielding_slot.is_none() && slot_waiter.assigned.is_none()
        };
        let mut candidates = self.slot_waiters.values_mut().filter(needs_slot);
        let slot_waiter = candidates.find(|slot_waiter| yields_to(slot_waiter));
        slot_waiter.map(|slot_waiter| slot_waiter.yielding_slot = Some(id)).is_some()
    }

    /// Whether `waiter` already has a slot while other waiters have none.
    pub(crate) fn must_yield(&self, waiter: &Arc<dyn Waiter>) -> bool {
        !self.slot_waiters.is_empty() && self.has_slot(waiter)
    }

    /// Registers `waiter` for the next free slot, and returns its id and its wakeup. Returns `None`
    /// if it has a slot or is already registered.
    pub(crate) fn add_waiter(
        &mut self,
        address: &Address,
        waiter: &Arc<dyn Waiter>,
    ) -> Option<(SlotWaiterId, Arc<Notify>)> {
        let is_slot_waiter = |slot_waiter: &SlotWaiter| Arc::ptr_eq(&slot_waiter.waiter, waiter);
        if self.has_slot(waiter) || self.slot_waiters.values().any(is_slot_waiter) {
            return None;
        }
        self.next_slot_waiter += 1;
        let wakeup = Arc::new(Notify::new());
        let slot_waiter = SlotWaiter {
            address: address.clone(),
            waiter: Arc::clone(waiter),
            yielding_slot: None,
            assigned: None,
            wakeup: Arc::clone(&wakeup),
        };
        self.slot_waiters.insert(self.next_slot_waiter, slot_waiter);
        Some((self.next_slot_waiter, wakeup))
    }

    /// Hands the free slot `id` to the next waiter: in the order of fair queuing,
    /// then to the MX host with the fewest slots, and then by arrival. No MX host gets more than `limit` connections.
    /// Returns false if there is no such waiter, or if another worker gets the slot.
    pub(crate) fn hand_over(&mut self, id: SlotId, limit: u32) -> bool {
        if self.slot_waiters.is_empty() || self.is_for_other_worker(id) || self.is_revoked(id) {
            return false;
        }
        let mut held: HashMap<Address, usize> = HashMap::new();
        for entry in self.slots.values() {
            *held.entry(entry.address.clone()).or_default() += 1;
        }
        let held = |address: &Address| held.get(address).copied().unwrap_or_default();
        let Some(entry) = self.slots.get_mut(&id) else {
            return false;
        };
        let has_room = |address: &Address| {
            if *address == entry.address {
                // An additional connection must be granted by Redis, which counts those of all
                // workers.
                !entry.is_vacated
            } else {
                held(address) + self.aside.at(address) < limit as usize
            }
        };
        let waiters = self.slot_waiters.values_mut();
        let candidates = waiters.filter(|one| one.assigned.is_none() && has_room(&one.address));
        // A dead host keeps a slot for seconds, so a run of them must not pass a proven one, whatever their class.
        let yields = |one: &SlotWaiter| entry.is_vacated && !one.waiter.flow().is_proven;
        let next = candidates
            .min_by_key(|one| (yields(one), one.waiter.rank(&self.turns), held(&one.address)));
        let Some(slot_waiter) = next else {
            return false;
        };
        let flow = slot_waiter.waiter.flow();
        entry.address = slot_waiter.address.clone();
        entry.waiter = Arc::clone(&slot_waiter.waiter);
        entry.since = Instant::now();
        entry.is_vacated = false;
        slot_waiter.assigned = Some(id);
        slot_waiter.yielding_slot = None;
        slot_waiter.wakeup.notify_one();
        self.turns.record(&flow, 1);
        self.stop_yielding(id);
        true
    }

    /// Takes the slot that was handed over to waiter `id`.
    pub(crate) fn take_assigned(&mut self, id: SlotWaiterId) -> Option<SlotId> {
        self.slot_waiters.get_mut(&id)?.assigned.take()
    }

    /// Removes waiter `id`. Returns its assigned slot, if it has not taken it.
    pub(crate) fn remove_waiter(&mut self, id: SlotWaiterId) -> Option<SlotId> {
        self.slot_waiters.remove(&id)?.assigned
    }

    fn has_slot(&self, waiter: &Arc<dyn Waiter>) -> bool {
        let mut entry = self.slots.values();
        entry.any(|entry| Arc::ptr_eq(&entry.waiter, waiter))
    }

    /// Lets the waiter that expected slot `id` preempt another slot.
    fn stop_yielding(&mut self, id: SlotId) {
        for slot_waiter in self.slot_waiters.values_mut() {
            slot_waiter.yielding_slot.take_if(|yielding_slot| *yielding_slot == id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waiter::tests::{ARRIVALS, FakeWaiter, TURNS, of_tenant};

    fn waiter(class: impl Into<Option<Class>>) -> Arc<dyn Waiter> {
        FakeWaiter::new(class)
    }

    fn mx() -> Address {
        "mx".into()
    }

    /// A table with the new slots 0, 1, ... Each has its own waiter of the given class.
    fn table_with(classes: &[Class]) -> SlotTable {
        let mut slot_table = SlotTable::new();
        for (id, class) in (0..).zip(classes) {
            slot_table.insert(id, &mx(), &waiter(*class), Instant::now());
        }
        slot_table
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_gives_its_slot_to_transactional() {
        let mut slot_table = table_with(&[Class::Bulk, Class::Transactional]);
        assert!(!slot_table.should_yield_to_waiter(0), "nobody waits");
        let (bulk, _) = slot_table.add_waiter(&mx(), &waiter(Class::Bulk)).unwrap();
        assert!(!slot_table.should_yield_to_waiter(0) && !slot_table.should_yield_to_waiter(1));
        let (urgent, _) = slot_table.add_waiter(&mx(), &waiter(Class::Transactional)).unwrap();
        assert!(!slot_table.should_yield_to_waiter(1) && slot_table.should_yield_to_waiter(0));
        slot_table.remove_waiter(urgent);
        slot_table.remove_waiter(bulk);
        assert!(!slot_table.should_yield_to_waiter(0), "nobody waits any more");
        slot_table.add_waiter(&mx(), &waiter(Class::Bulk)).unwrap();
        tokio::time::advance(MIN_SLOT_TIME).await;
        assert!(slot_table.should_yield_to_waiter(1));
    }

    #[tokio::test(start_paused = true)]
    async fn each_waiter_preempts_one_slot() {
        let mut slot_table = table_with(&[Class::Bulk; 3]);
        let wanted = |slot_table: &mut SlotTable| {
            (0..3).map(|id| slot_table.should_yield_to_waiter(id)).collect()
        };
        slot_table.add_waiter(&mx(), &waiter(Class::Transactional)).unwrap();
        let first: Vec<bool> = wanted(&mut slot_table);
        assert_eq!(first, [true, false, false]);
        slot_table.add_waiter(&mx(), &waiter(Class::Transactional)).unwrap();
        assert_eq!(wanted(&mut slot_table), [true, true, false]);
        slot_table.release(0);
        assert!(slot_table.should_yield_to_waiter(2), "the first slot went back to Redis");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_sessions_give_way_at_once() {
        let mut slot_table = SlotTable::new();
        slot_table.insert(0, &mx(), &waiter(None), Instant::now());
        slot_table.add_waiter(&mx(), &waiter(Class::Bulk)).unwrap();
        assert!(slot_table.should_yield_to_waiter(0));
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_are_served_round_robin_however_many_waiters_they_have() {
        let mut slot_table = table_with(&[Class::Bulk]);
        let ids = ARRIVALS.map(|name| slot_table.add_waiter(&mx(), &of_tenant(name)).unwrap().0);
        for expected in TURNS {
            assert!(slot_table.hand_over(0, 1));
            let served = ids.iter().position(|id| slot_table.take_assigned(*id).is_some()).unwrap();
            assert_eq!(ARRIVALS[served], expected);
            slot_table.remove_waiter(ids[served]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_has_one_slot_in_nine() {
        let mut slot_table = table_with(&[Class::Bulk]);
        let mut slot_waiters =
            vec![("bulk", slot_table.add_waiter(&mx(), &waiter(Class::Bulk)).unwrap().0)];
        for _ in 0..10 {
            let slot_waiter = slot_table.add_waiter(&mx(), &waiter(Class::Transactional)).unwrap();
            slot_waiters.push(("urgent", slot_waiter.0));
        }
        let mut order = Vec::new();
        while slot_table.hand_over(0, 1) {
            let slot_waiter =
                slot_waiters.iter().find(|(_, id)| slot_table.take_assigned(*id) == Some(0));
            let (name, id) = *slot_waiter.unwrap();
            assert_eq!(slot_table.remove_waiter(id), None, "it is taken once");
            order.push(name);
        }
        assert_eq!(order.iter().position(|name| *name == "bulk"), Some(8));
        assert_eq!(order.len(), 11);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slot_for_another_worker_is_not_handed_over_locally() {
        let mut slot_table = table_with(&[Class::Bulk]);
        slot_table.add_waiter(&mx(), &waiter(Class::Transactional)).unwrap();
        slot_table.set_preemption(true);
        assert!(slot_table.should_yield_to_worker(0) && !slot_table.hand_over(0, 1));
    }

    /// Other sessions may wait ten minutes for the reply to a message.
    #[tokio::test(start_paused = true)]
    async fn the_first_checked_slot_yields_to_another_worker() {
        let mut slot_table = table_with(&[Class::Bulk; 3]);
        assert!(!slot_table.should_yield_to_worker(1));
        slot_table.set_preemption(true);
        let wanted = [1, 2, 1].map(|id| slot_table.should_yield_to_worker(id));
        assert_eq!(wanted, [true, false, true]);
        slot_table.release(1);
        assert!(!slot_table.should_yield_to_worker(2), "one is enough");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slot_passes_to_a_session_that_has_none() {
        let mut slot_table = SlotTable::new();
        let holder = waiter(Class::Bulk);
        let waits = waiter(Class::Bulk);
        slot_table.insert(0, &mx(), &holder, Instant::now());
        assert!(slot_table.add_waiter(&mx(), &holder).is_none() && !slot_table.must_yield(&holder));
        assert!(
            slot_table.add_waiter(&mx(), &waits).is_some()
                && slot_table.add_waiter(&mx(), &waits).is_none()
        );
        assert!(slot_table.must_yield(&holder) && !slot_table.must_yield(&waits));
    }

    #[tokio::test(start_paused = true)]
    async fn a_free_slot_goes_to_the_mx_host_with_the_fewest_if_that_has_room() {
        let mut slot_table = table_with(&[Class::Bulk; 2]);
        (10..12).for_each(|id| slot_table.aside.insert(id, &"dead".into()));
        let [_, same, other] = ["dead", "mx", "other"].map(|address| {
            let added = slot_table.add_waiter(&address.into(), &waiter(Class::Bulk));
            added.unwrap().0
        });
        assert!(slot_table.hand_over(0, 2));
        assert_eq!(slot_table.remove_waiter(other), Some(0));
        slot_table.vacate(1, 12, &mx());
        assert!(!slot_table.hand_over(1, 2), "its connection is still open");
        assert!(slot_table.hand_over(0, 3));
        assert_eq!(slot_table.take_assigned(same), None, "the dead one has room now");
    }
}
