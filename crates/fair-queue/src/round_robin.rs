//! The scheduling algorithm: decides which flow is served next.

use std::collections::BTreeMap;

use model::{Class, Tenant};

/// The key by which a fair queue groups mail. Within a flow, the order is first in, first out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// Its class.
    pub class: Class,
    /// Its tenant. All mail with an unknown tenant (`None`) counts as one more tenant.
    pub tenant: Option<Tenant>,
    /// Whether its destination has accepted mail recently.
    pub is_proven: bool,
}

impl Flow {
    /// The flow of mail of which only the class is known.
    pub fn of_class(class: Class) -> Self {
        Self { class, tenant: None, is_proven: true }
    }

    /// Whether it is Postrider's own mail.
    pub fn is_notice(&self) -> bool {
        self.tenant.as_ref().is_some_and(Tenant::is_operator)
    }
}

/// A flow's sort key. Among the waiting flows, the one with the lowest rank is next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    class_yields: bool,
    start: u64,
    destination_yields: bool,
}

/// The scheduling state: how much service each flow has received. It does not track which flows are
/// waiting, so callers can store their waiters in any way.
#[derive(Debug, Default)]
pub struct RoundRobin {
    classes: Priority,
    transactional: Tenants,
    bulk: Tenants,
}

/// The tenants of one class, by start-time fair queuing (Goyal, Vin and Cheng, 1996).
#[derive(Debug, Default)]
struct Tenants {
    /// Virtual time: the start of the last turn.
    now: u64,
    accounts: BTreeMap<Option<Tenant>, Account>,
    /// The number of accounts at which idle tenants' accounts are next removed.
    sweep_at: usize,
}

#[derive(Debug, Default, Clone, Copy)]
struct Account {
    /// The virtual finish time of the tenant's last turn.
    finish: u64,
    destinations: Priority,
}

/// Serves the preferred of two kinds [`RoundRobin::PRIORITY`] times as often as the other.
#[derive(Debug, Default, Clone, Copy)]
struct Priority {
    preferred_in_a_row: u32,
}

impl Priority {
    fn must_yield(self, is_preferred: bool) -> bool {
        is_preferred == (self.preferred_in_a_row >= RoundRobin::PRIORITY)
    }

    fn record(&mut self, is_preferred: bool) {
        self.preferred_in_a_row =
            if is_preferred { self.preferred_in_a_row.saturating_add(1) } else { 0 };
    }
}

impl RoundRobin {
    /// The weight of transactional mail relative to bulk mail, and of proven destinations relative
    /// to the others.
    pub const PRIORITY: u32 = 8;

    /// The current rank of `flow`.
    pub fn rank(&self, flow: &Flow) -> Rank {
        let tenants = self.tenants(flow.class);
        let account = tenants.accounts.get(&flow.tenant).copied().unwrap_or_default();
        Rank {
            class_yields: self.must_yield(flow.class),
            start: account.finish.max(tenants.now),
            destination_yields: account.destinations.must_yield(flow.is_proven),
        }
    }

    /// The tenants of `class` that were served in the last round, sorted by name.
    pub fn active_tenants(&self, class: Class) -> impl Iterator<Item = &Option<Tenant>> {
        let Tenants { now, accounts, .. } = self.tenants(class);
        accounts.iter().filter(|(_, account)| account.finish >= *now).map(|(tenant, _)| tenant)
    }

    /// The class that is next, among those for which `waits` is true.
    pub fn next_class(&self, waits: impl Fn(Class) -> bool) -> Option<Class> {
        let mut classes = Class::ALL;
        classes.sort_by_key(|class| self.must_yield(*class));
        classes.into_iter().find(|class| waits(*class))
    }

    /// Records that `flow` was served. Tenants are served equally by total `cost`, which may have
    /// any unit.
    pub fn record(&mut self, flow: &Flow, cost: u64) {
        self.classes.record(flow.class == Class::Transactional);
        let Tenants { now, accounts, sweep_at } = match flow.class {
            Class::Transactional => &mut self.transactional,
            Class::Bulk => &mut self.bulk,
        };
        let account = accounts.entry(flow.tenant.clone()).or_default();
        *now = account.finish.max(*now);
        account.finish = *now + cost;
        account.destinations.record(flow.is_proven);
        if accounts.len() > *sweep_at {
            accounts.retain(|_, account| account.finish >= *now);
            *sweep_at = 2 * accounts.len();
        }
    }

    /// Makes bulk mail forfeit its turn to transactional mail.
    pub fn skip_bulk(&mut self) {
        self.classes = Priority::default();
    }

    /// Gives the next turn to the class that did not have the last one.
    pub fn alternate_classes(&mut self) {
        if self.classes.preferred_in_a_row > 0 {
            self.classes.preferred_in_a_row = Self::PRIORITY;
        }
    }

    fn tenants(&self, class: Class) -> &Tenants {
        match class {
            Class::Transactional => &self.transactional,
            Class::Bulk => &self.bulk,
        }
    }

    fn must_yield(&self, class: Class) -> bool {
        self.classes.must_yield(class == Class::Transactional)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn flow(tenant: &str) -> Flow {
        Flow { class: Class::Bulk, tenant: tenant.parse().ok(), is_proven: true }
    }

    /// How many of `count` turns each of the flows gets, if they always wait and have these costs.
    fn shares<const N: usize>(
        turns: &mut RoundRobin,
        flows: [(Flow, u64); N],
        count: u32,
    ) -> [u32; N] {
        let mut shares = [0; N];
        for _ in 0..count {
            let next = (0..N).min_by_key(|at| turns.rank(&flows[*at].0)).unwrap();
            turns.record(&flows[next].0, flows[next].1);
            shares[next] += 1;
        }
        shares
    }

    #[test]
    fn bulk_gets_one_turn_in_nine() {
        let urgent = Flow { class: Class::Transactional, ..flow("acme") };
        assert_eq!(
            shares(&mut RoundRobin::default(), [(flow("acme"), 1), (urgent, 1)], 90),
            [10, 80]
        );
    }

    #[test]
    fn tenants_get_equal_costs_however_many_flows_they_have() {
        let unproven = Flow { is_proven: false, ..flow("acme") };
        let flows = [(unproven, 1), (flow("acme"), 1), (flow("shop"), 1), (flow("films"), 10)];
        assert_eq!(shares(&mut RoundRobin::default(), flows, 189), [10, 80, 90, 9]);
    }

    #[test]
    fn an_idle_tenant_is_next_and_saves_no_turns() {
        let mut turns = RoundRobin::default();
        shares(&mut turns, [(flow("acme"), 1)], 1000);
        let both = [(flow("acme"), 1), (flow("shop"), 1)];
        assert_eq!(shares(&mut turns, both.clone(), 1), [0, 1]);
        assert_eq!(shares(&mut turns, both, 100), [50, 50]);
    }

    #[test]
    fn idle_tenants_are_forgotten() {
        let mut turns = RoundRobin::default();
        for number in 0..1000 {
            shares(&mut turns, [(flow("acme"), 1), (flow(&format!("t{number}")), 1)], 2);
        }
        assert!(turns.bulk.accounts.len() < 10);
    }
}
