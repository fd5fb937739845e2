//! The interface of everything that shares a path within one worker.

use model::Class;

/// Something that opens connections and takes tokens on a path; in a worker, this is a site. Its pointer identifies
/// it.
///
/// The class of its next message can change while it waits, so the throttle asks for it at the moment of a grant. It
/// asks while it holds locks, so the implementation must not wait for this crate.
pub trait Waiter: Send + Sync {
    /// The class of the next message. `None` if there is nothing to send.
    fn next_class(&self) -> Option<Class>;

    /// Only transactional mail fits under a cap. If there is some, it must be next.
    fn skip_bulk(&self) {}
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

    use super::*;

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
