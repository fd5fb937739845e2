//! The slots of a path that are set aside, because their MX hosts respond slowly or not at all
//! (ADR 65).
//!
//! There can be thousands, so no request iterates over all of them.

use std::collections::{BTreeMap, HashMap};

use super::SlotId;
use crate::Address;

#[derive(Debug, Default)]
pub(crate) struct SetAsideSlots {
    slots: BTreeMap<SlotId, Address>,
    counts: HashMap<Address, usize>,
}

impl SetAsideSlots {
    pub(crate) fn insert(&mut self, id: SlotId, address: &Address) {
        self.slots.insert(id, address.clone());
        *self.counts.entry(address.clone()).or_default() += 1;
    }

    /// Returns whether slot `id` was set aside.
    pub(super) fn remove(&mut self, id: SlotId) -> bool {
        let Some(address) = self.slots.remove(&id) else {
            return false;
        };
        match self.counts.get_mut(&address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.counts.remove(&address)),
        }
        true
    }

    pub(crate) fn contains(&self, id: SlotId) -> bool {
        self.slots.contains_key(&id)
    }

    /// How many there are at `address`.
    pub(crate) fn at(&self, address: &Address) -> usize {
        self.counts.get(address).copied().unwrap_or_default()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn all(&self) -> Vec<(SlotId, Address)> {
        self.slots.clone().into_iter().collect()
    }
}
