//! The waiters for tokens of one path in this worker, and their order.
//!
//! Only the waiter at the head of the queue, which has the *turn*, requests tokens, and sleeps
//! until one can be available. Before each request, the turn goes to the first waiter in the order
//! of fair queuing, and then of arrival. So a new waiter can get the next token.
//!
//! A tenant that waits in three workers has a third of its share in each, so a token costs it three turns here.
//! `admit.lua` counts those workers, and weighs the workers in the same way.
//!
//! Invariant: if there are waiters, one of them has the turn or was called to take it. A waiter that stops for any
//! reason passes the turn on. Only the waiter with the turn is woken.

use std::collections::BTreeMap;
use std::sync::Arc;

use fair_queue::{Flow, RoundRobin};
use model::{Class, Tenant};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::waiter::Waiter;

/// A ticket's number. Older tickets have lower numbers.
type TicketId = u64;
/// What a token costs each tenant: the number of workers in which it waits.
type Costs = BTreeMap<Option<Tenant>, u64>;

/// The most tenants that one request names. This bounds the work of Redis.
const MAX_REPORTED_TENANTS: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct TokenQueue(Mutex<Order>);

#[derive(Debug, Default)]
struct Order {
    waiting: BTreeMap<TicketId, Entry>,
    /// The ticket that has the turn.
    turn: Option<TicketId>,
    next: TicketId,
    turns: RoundRobin,
    transactional_costs: Costs,
    bulk_costs: Costs,
}

#[derive(Debug)]
struct Entry {
    waiter: Arc<dyn Waiter>,
    wakeup: Arc<Notify>,
}

impl TokenQueue {
    /// A ticket that comes after all others of its class and tenant.
    pub(crate) fn join(&self, waiter: &Arc<dyn Waiter>) -> Ticket<'_> {
        let class = waiter.class();
        let wakeup = Arc::new(Notify::new());
        let mut order = self.order();
        order.next += 1;
        let id = order.next;
        let waiting = Entry { waiter: Arc::clone(waiter), wakeup: Arc::clone(&wakeup) };
        order.waiting.insert(id, waiting);
        // If a bulk waiter sleeps with the turn, wake it to check the order again.
        if class == Class::Transactional
            && let Some(sleeping) = order.turn.and_then(|turn| order.waiting.get(&turn))
            && sleeping.waiter.class() == Class::Bulk
        {
            sleeping.wakeup.notify_one();
        }
        drop(order);
        Ticket { queue: self, id, wakeup }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order().waiting.is_empty()
    }

    /// Whether a caller with mail of `class` may take a token without joining the queue.
    pub(crate) fn may_skip_queue(&self, class: Class) -> bool {
        let order = self.order();
        order.waiting.is_empty() || order.next_class(Some(class)) == Some(class)
    }

    /// Charges a token to the tenant of `waiter` that uses it. Tokens count only while there are waiters.
    pub(crate) fn served(&self, waiter: &Arc<dyn Waiter>) {
        let mut order = self.order();
        if !order.waiting.is_empty() {
            let flow = waiter.select(&order.turns);
            let cost = order.cost(&flow);
            order.turns.record(&flow, cost);
        }
    }

    /// The tenants that compete for the tokens of `class`.
    pub(crate) fn tenants(&self, class: Class) -> Vec<Option<Tenant>> {
        self.order().turns.active_tenants(class).take(MAX_REPORTED_TENANTS).cloned().collect()
    }

    /// Stores what a token of `class` costs each of the [`tenants`](Self::tenants).
    pub(crate) fn set_costs(&self, class: Class, costs: Costs) {
        *self.order().costs(class) = costs;
    }

    /// Gives the next token to the class that did not get the last one. Probes are too scarce for the usual weights:
    /// one tenant's refused mail would take eight in a row.
    pub(crate) fn alternate_classes(&self) {
        self.order().turns.alternate_classes();
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.0.lock()
    }
}

impl Order {
    fn costs(&mut self, class: Class) -> &mut Costs {
        match class {
            Class::Transactional => &mut self.transactional_costs,
            Class::Bulk => &mut self.bulk_costs,
        }
    }

    /// What a token costs `flow`. A tenant that was not reported pays the average.
    fn cost(&mut self, flow: &Flow) -> u64 {
        let costs = self.costs(flow.class);
        let average = || costs.values().sum::<u64>().checked_div(costs.len() as u64);
        costs.get(&flow.tenant).copied().or_else(average).unwrap_or(1)
    }

    /// The class that goes next. `besides` is the class of a caller that is not in the queue.
    fn next_class(&self, besides: Option<Class>) -> Option<Class> {
        let waits = |class| {
            let mut waiters = self.waiting.values().map(|waiting| &waiting.waiter);
            besides == Some(class) || waiters.any(|waiter| waiter.class() == class)
        };
        self.turns.next_class(waits)
    }

    /// Gives the turn to the first waiter in the order, and wakes it if the turn has changed.
    fn pass_on(&mut self) {
        let first = self.waiting.iter().min_by_key(|(_, one)| one.waiter.rank(&self.turns));
        let Some((id, waiting)) = first else {
            self.turn = None;
            return;
        };
        if self.turn != Some(*id) {
            waiting.wakeup.notify_one();
            self.turn = Some(*id);
        }
    }
}

/// A waiter's position in the queue. On drop, the waiter leaves and passes the turn on.
#[derive(Debug)]
pub(crate) struct Ticket<'queue> {
    queue: &'queue TokenQueue,
    id: TicketId,
    wakeup: Arc<Notify>,
}

impl Ticket<'_> {
    /// Waits for the turn. A ticket that has the turn loses it here if another is now first.
    pub(crate) async fn turn(&self) {
        while !self.has_turn() {
            self.wakeup.notified().await;
        }
    }

    /// Waits until the order may have changed.
    pub(crate) async fn wakeup(&self) {
        self.wakeup.notified().await;
    }

    fn has_turn(&self) -> bool {
        let mut order = self.queue.order();
        if order.turn.is_some_and(|turn| turn != self.id) {
            return false;
        }
        order.pass_on();
        order.turn == Some(self.id)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut order = self.queue.order();
        order.waiting.remove(&self.id);
        if order.turn == Some(self.id) {
            order.turn = None;
            order.pass_on();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waiter::tests::{ARRIVALS, FakeWaiter, TURNS, of_tenant};

    fn waiter(class: Class) -> Arc<dyn Waiter> {
        FakeWaiter::new(class)
    }

    /// The names of the waiters, in the order in which they are served.
    fn served(
        queue: &TokenQueue,
        mut tickets: Vec<(&'static str, Class, Ticket<'_>)>,
    ) -> Vec<&'static str> {
        let mut served = Vec::new();
        while !tickets.is_empty() {
            for (_, _, ticket) in &tickets {
                ticket.has_turn();
            }
            let turn = queue.order().turn;
            let index = tickets.iter().position(|(.., ticket)| Some(ticket.id) == turn);
            let (name, class, ticket) = tickets.remove(index.unwrap());
            let waiter = Arc::clone(&queue.order().waiting[&ticket.id].waiter);
            assert_eq!(waiter.class(), class);
            queue.served(&waiter);
            served.push(name);
        }
        served
    }

    #[test]
    fn transactional_mail_goes_before_bulk() {
        let queue = TokenQueue::default();
        let waiters = [
            ("first bulk", Class::Bulk),
            ("second bulk", Class::Bulk),
            ("first urgent", Class::Transactional),
            ("second urgent", Class::Transactional),
        ];
        let tickets = waiters.map(|(name, class)| (name, class, queue.join(&waiter(class))));
        let order = ["first urgent", "second urgent", "first bulk", "second bulk"];
        assert_eq!(served(&queue, tickets.into()), order);
    }

    #[test]
    fn bulk_gets_one_token_in_nine_while_both_classes_wait() {
        let queue = TokenQueue::default();
        let join = |name, class| (name, class, queue.join(&waiter(class)));
        let mut tickets = vec![join("bulk", Class::Bulk), join("bulk", Class::Bulk)];
        tickets.extend((0..20).map(|_| join("urgent", Class::Transactional)));
        let served = served(&queue, tickets);
        let bulk: Vec<usize> = (0..served.len()).filter(|turn| served[*turn] == "bulk").collect();
        assert_eq!(bulk, [8, 17]);
    }

    #[test]
    fn tenants_are_served_round_robin_however_many_waiters_they_have() {
        let queue = TokenQueue::default();
        let join = |name| (name, Class::Transactional, queue.join(&of_tenant(name)));
        assert_eq!(served(&queue, ARRIVALS.map(join).into()), TURNS);
    }

    #[test]
    fn urgent_mail_takes_over_a_turn() {
        let queue = TokenQueue::default();
        let sleeping = queue.join(&waiter(Class::Bulk));
        assert!(sleeping.has_turn());
        let urgent = queue.join(&waiter(Class::Transactional));
        assert!(!urgent.has_turn(), "the bulk waiter still has the turn");
        assert!(!sleeping.has_turn() && urgent.has_turn());
        drop(urgent);
        assert!(sleeping.has_turn());
    }

    #[test]
    fn a_waiter_whose_mail_turns_urgent_while_it_waits_goes_first() {
        let queue = TokenQueue::default();
        let fake = FakeWaiter::new(Class::Bulk);
        let first = queue.join(&waiter(Class::Bulk));
        let second = queue.join(&(Arc::clone(&fake) as Arc<dyn Waiter>));
        assert!(first.has_turn());
        fake.change(Class::Transactional);
        assert!(!first.has_turn() && second.has_turn());
    }

    #[tokio::test]
    async fn urgent_mail_wakes_a_sleeping_bulk_waiter() {
        let queue = TokenQueue::default();
        let sleeping = queue.join(&waiter(Class::Bulk));
        sleeping.turn().await;
        // Consume the wakeup that came with the turn.
        sleeping.wakeup().await;
        let urgent = queue.join(&waiter(Class::Transactional));
        sleeping.wakeup().await;
        let waiting = urgent.turn();
        let passing = async { sleeping.has_turn() };
        assert!(!tokio::join!(passing, waiting).0);
    }

    #[tokio::test]
    async fn a_leaving_waiter_passes_the_turn_on() {
        let queue = TokenQueue::default();
        let first = queue.join(&waiter(Class::Bulk));
        let second = queue.join(&waiter(Class::Bulk));
        first.turn().await;
        let leaving = async { drop(first) };
        tokio::join!(second.turn(), leaving);
    }

    #[test]
    fn looking_ahead_keeps_the_order_of_classes() {
        let queue = TokenQueue::default();
        assert!(queue.may_skip_queue(Class::Bulk));
        let bulk = queue.join(&waiter(Class::Bulk));
        assert!(queue.may_skip_queue(Class::Bulk) && queue.may_skip_queue(Class::Transactional));
        for _ in 0..RoundRobin::PRIORITY {
            queue.served(&waiter(Class::Transactional));
        }
        assert!(!queue.may_skip_queue(Class::Transactional), "bulk is due");
        drop(bulk);
        let _urgent = queue.join(&waiter(Class::Transactional));
        queue.served(&waiter(Class::Bulk));
        assert!(!queue.may_skip_queue(Class::Bulk));
    }
}
