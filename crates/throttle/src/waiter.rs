//! The interface of everything that competes for a path within one worker.

use fair_queue::{Flow, Rank, RoundRobin};
use model::{Class, Domain};

/// Something that opens connections and takes tokens on a path; in a worker, this is a site. Its pointer identifies
/// it.
///
/// The class of its next message can change while it waits, so the throttle asks for it at the moment of a grant. It
/// asks while it holds locks, so the implementation must not wait for this crate.
pub trait Waiter: Send + Sync {
    /// The class of the next message. `None` if there is nothing to send.
    fn next_class(&self) -> Option<Class>;

    /// The flow of the next message, which is charged for the turn. So a tenant with a thousand
    /// sites gets no more of a path than a tenant with one (ADR 65). An idle waiter counts as bulk.
    fn flow(&self) -> Flow {
        Flow::of_class(self.next_class().unwrap_or(Class::Bulk))
    }

    /// The waiter's rank among the waiters of a path. If it has mail of several tenants, this is
    /// the best of their ranks.
    fn rank(&self, turns: &RoundRobin) -> Rank {
        turns.rank(&self.flow())
    }

    /// Called when the waiter is granted a token. It must make the flow of its [`rank`](Self::rank) the next to send, and
    /// return it. Otherwise a tenant that shares some sites would also get half of the other tenant's tokens there.
    fn select(&self, _turns: &RoundRobin) -> Flow {
        self.flow()
    }

    /// Called when only transactional mail may be sent. If the waiter has any, it must make that
    /// its next message.
    fn skip_bulk(&self) {}

    /// The flow and the recipient domain of each flow's next message. A pause does not hold a flow until its own
    /// attempts have failed.
    fn next_messages(&self) -> Vec<(Flow, Domain)> {
        Vec::new()
    }
}

impl dyn Waiter {
    /// The waiter's class in wait queues. An idle waiter counts as bulk.
    pub(crate) fn class(&self) -> Class {
        self.next_class().unwrap_or(Class::Bulk)
    }
}

impl std::fmt::Debug for dyn Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiter").finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::{Arc, Mutex};

    use model::Tenant;

    use super::*;

    /// A waiter with transactional mail of this tenant, or of several.
    pub(crate) fn of_tenant(name: &str) -> Arc<dyn Waiter> {
        struct OfTenant(Option<Tenant>);

        impl Waiter for OfTenant {
            fn next_class(&self) -> Option<Class> {
                Some(Class::Transactional)
            }

            fn flow(&self) -> Flow {
                Flow { tenant: self.0.clone(), ..Flow::of_class(Class::Transactional) }
            }
        }

        Arc::new(OfTenant((name != "several").then(|| name.parse().unwrap())))
    }

    /// Tenants in the order in which their waiters arrive, and in which they are served.
    pub(crate) const ARRIVALS: [&str; 7] =
        ["acme", "acme", "acme", "acme", "shop", "shop", "several"];
    pub(crate) const TURNS: [&str; 7] = ["acme", "shop", "several", "acme", "shop", "acme", "acme"];

    /// A waiter whose class the test sets.
    #[derive(Debug)]
    pub(crate) struct FakeWaiter(Mutex<Option<Class>>);

    impl FakeWaiter {
        pub(crate) fn new(class: impl Into<Option<Class>>) -> Arc<Self> {
            Arc::new(Self(Mutex::new(class.into())))
        }

        pub(crate) fn change(&self, class: impl Into<Option<Class>>) {
            *self.0.lock().unwrap() = class.into();
        }
    }

    impl Waiter for FakeWaiter {
        fn next_class(&self) -> Option<Class> {
            *self.0.lock().unwrap()
        }
    }
}
