//! A queue that dequeues its items in fair order.

use std::collections::{BTreeMap, VecDeque};

use model::Class;

use crate::{Flow, RoundRobin};

/// A fair queue, with one FIFO queue per flow. Dequeuing takes time linear in the number of waiting
/// flows.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// The items with their costs. No queue is empty.
    flows: BTreeMap<Flow, VecDeque<(T, u64)>>,
    turns: RoundRobin,
    /// Goes first within its class, until the next item is removed.
    preferred: Option<Flow>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), turns: RoundRobin::default(), preferred: None, len: 0 }
    }
}

impl<T> FairQueue<T> {
    /// The number of items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of items of `flow`.
    pub(crate) fn len_of(&self, flow: &Flow) -> usize {
        self.flows.get(flow).map_or(0, VecDeque::len)
    }

    /// Appends `item` to its flow. Tenants are served equally by total `cost`.
    pub fn push(&mut self, flow: Flow, cost: u64, item: T) {
        self.flows.entry(flow).or_default().push_back((item, cost));
        self.len += 1;
    }

    /// Adds `item` before the others of its flow.
    pub fn push_front(&mut self, flow: Flow, cost: u64, item: T) {
        self.flows.entry(flow).or_default().push_front((item, cost));
        self.len += 1;
    }

    /// Removes and returns the next item in fair order.
    pub fn pop(&mut self) -> Option<T> {
        let flow = self.next(|_, _| true)?.0.clone();
        self.pop_from(&flow)
    }

    /// Peeks at the next item in fair order, considering only flows whose first item is `eligible`.
    pub fn next(&self, eligible: impl Fn(&Flow, &T) -> bool) -> Option<(&Flow, &T)> {
        let firsts = self.firsts().filter(|(flow, first)| eligible(flow, first));
        let preferred = self.preferred.as_ref().filter(|it| Some(it.class) == self.next_class());
        firsts.min_by_key(|(flow, _)| (Some(*flow) != preferred, self.turns.rank(flow)))
    }

    /// Makes `flow` the next of its class, once. This lets a wider fair queue override the order of this one.
    pub fn prefer(&mut self, flow: Flow) {
        self.preferred = Some(flow);
    }

    /// Removes the first item of `flow`, and charges its cost to the flow.
    pub(crate) fn pop_from(&mut self, flow: &Flow) -> Option<T> {
        let items = self.flows.get_mut(flow)?;
        let (item, cost) = items.pop_front()?;
        if items.is_empty() {
            self.flows.remove(flow);
        }
        self.len -= 1;
        self.preferred = None;
        self.turns.record(flow, cost);
        Some(item)
    }

    /// The class of the next item.
    pub fn next_class(&self) -> Option<Class> {
        // The flows are sorted by class.
        let ends = [self.flows.first_key_value()?.0, self.flows.last_key_value()?.0];
        self.turns.next_class(|class| ends.iter().any(|flow| flow.class == class))
    }

    /// Makes bulk mail forfeit its turn to transactional mail.
    pub fn skip_bulk(&mut self) {
        self.turns.skip_bulk();
    }

    /// The first item of each flow.
    pub fn firsts(&self) -> impl Iterator<Item = (&Flow, &T)> {
        self.flows.iter().filter_map(|(flow, items)| Some((flow, &items.front()?.0)))
    }

    /// All items, flow by flow.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.flows.values().flatten().map(|(item, _)| item)
    }

    /// Removes and returns the items that match. No flow is charged for them.
    pub fn take(&mut self, mut matches: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        self.flows.retain(|_, items| {
            for (item, cost) in std::mem::take(items) {
                if matches(&item) { taken.push(item) } else { items.push_back((item, cost)) }
            }
            !items.is_empty()
        });
        self.len -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::round_robin::tests::flow;

    fn of(items: &[&'static str]) -> FairQueue<&'static str> {
        let mut queue = FairQueue::default();
        items.iter().for_each(|item| queue.push(flow(&item[..1]), 1, *item));
        queue
    }

    #[test]
    fn tenants_alternate_and_each_keeps_its_order() {
        let mut queue = of(&["a1", "a2", "a3", "a4", "b1", "b2"]);
        queue.push_front(flow("b"), 1, "b0");
        assert_eq!(queue.take(|item| *item == "a2"), ["a2"]);
        let order = Vec::from_iter(std::iter::from_fn(|| queue.pop()));
        assert_eq!(order, ["a1", "b0", "a3", "b1", "a4", "b2"]);
        assert!(queue.is_empty() && queue.next_class().is_none());
    }

    #[test]
    fn a_preferred_flow_goes_first_once() {
        let mut queue = of(&["a1", "a2", "b1", "b2"]);
        queue.prefer(flow("b"));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop())), ["b1", "a1", "a2", "b2"]);
    }
}
