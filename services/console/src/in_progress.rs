//! Limits the requests that one tenant, key or address has in progress.
//!
//! All users share the console's connections, and a request holds its connection while it waits for the API.
//! An owner may have as many requests as there is capacity left, and always one. So the limit shrinks under load.

use std::collections::HashMap;
use std::hash::Hash;

use parking_lot::Mutex;
use tonic::Status;

/// The requests that all owners share. A quarter of the console's connections, because it has three kinds of owners.
const CAPACITY: usize = 64;

/// The number of requests in progress for each owner.
pub(crate) struct InProgress<Owner> {
    limit: usize,
    counts: Mutex<HashMap<Owner, usize>>,
}

/// Counts as one request until it is dropped.
pub(crate) struct Permit<'a, Owner: Hash + Eq>(&'a InProgress<Owner>, Owner);

impl<Owner: Hash + Eq + Clone> InProgress<Owner> {
    pub(crate) fn new(limit: usize) -> Self {
        let counts = Mutex::default();
        Self { limit, counts }
    }

    /// Fails with RESOURCE_EXHAUSTED if `owner` is at the limit.
    pub(crate) fn admit(&self, owner: Owner) -> Result<Permit<'_, Owner>, Status> {
        let mut counts = self.counts.lock();
        let free = CAPACITY.saturating_sub(counts.values().sum());
        let count = counts.entry(owner.clone()).or_default();
        if *count >= self.limit.min(free).max(1) {
            let problem = "too many requests are in progress; try again in a moment";
            return Err(Status::resource_exhausted(problem));
        }
        *count += 1;
        Ok(Permit(self, owner))
    }
}

impl<Owner: Hash + Eq> Drop for Permit<'_, Owner> {
    fn drop(&mut self) {
        let mut counts = self.0.counts.lock();
        match counts.get_mut(&self.1) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_owner_has_a_limit_of_its_own() {
        let requests = InProgress::new(2);
        let first = requests.admit("acme");
        let second = requests.admit("acme");
        assert!(second.is_ok() && requests.admit("acme").is_err());
        assert!(requests.admit("globex").is_ok());
        drop(first);
        assert!(requests.admit("acme").is_ok());
        drop(second);
        assert!(requests.counts.lock().is_empty());
    }

    #[test]
    fn many_owners_leave_room_for_the_next() {
        let requests = InProgress::new(32);
        let flood = (0..8).flat_map(|owner| [owner; 32]);
        let admitted: Vec<_> = flood.filter_map(|owner| requests.admit(owner).ok()).collect();
        assert!(admitted.len() < CAPACITY + 8, "{} are in progress", admitted.len());
        assert!(requests.admit(8).is_ok());
    }
}
