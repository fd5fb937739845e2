//! Recalls the postponed jobs of one stream, as far as the worker has a demand for them (ADR 73).
//!
//! The waitlists are in the queue, and are listed every second. So it does not matter which worker has postponed a job,
//! or whether that worker still lives.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use queue::{QueueError, Tag, Waitlist, WaitlistReader, Waitlists};
use tokio::time::{Instant, sleep, timeout_at};

use crate::job::recalled::{Demand, Recalls};

/// How often the waitlists are listed. It takes this much longer for every [`CHEAP_LISTING`] of them.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
const CHEAP_LISTING: usize = 2000;
/// The pause between two rounds of recalls.
const ROUND_PAUSE: Duration = Duration::from_millis(10);
/// The most causes whose jobs one round recalls.
const ROUND_SIZE: usize = 16;
/// The causes with the most tickets are served even if thousands of others have taken all the room.
const ALWAYS_SERVED: usize = 8;
/// So are the longest of each tenant, or one tenant's slow sites could keep all other mail waiting. The tenants share this
/// many, but each has at least one.
const SERVED_FOR_TENANTS: usize = 64;

/// Recalls jobs, forever.
pub(crate) async fn run(waitlists: Waitlists, recalls: Arc<Recalls>) {
    let mut recaller = Recaller { waitlists, recalls: Arc::clone(&recalls), served: Vec::new() };
    loop {
        let listed = recaller.list().await.unwrap_or_else(|error| {
            tracing::debug!(stream = %recaller.waitlists.stream(), %error, "waitlists not listed");
            0
        });
        let list_at = Instant::now() + LIST_INTERVAL * (1 + listed / CHEAP_LISTING) as u32;
        while !recaller.served.is_empty() && Instant::now() < list_at {
            let ran_low = recalls.ran_low.notified();
            if !recaller.round().await {
                let _ = timeout_at(list_at, ran_low).await;
            }
            sleep(ROUND_PAUSE).await;
        }
        tokio::time::sleep_until(list_at).await;
    }
}

/// For each cause, the number of its tickets and their tenants.
type Causes = HashMap<Tag, (u64, HashSet<Tag>)>;

struct Recaller {
    waitlists: Waitlists,
    recalls: Arc<Recalls>,
    served: Vec<Served>,
}

/// The waitlists for one cause.
struct Served {
    cause: Tag,
    demand: Arc<Demand>,
    /// One for each tenant. The one that has waited longest for a recall is first.
    readers: VecDeque<(Tag, WaitlistReader)>,
    /// The sequence of the last message that was recalled, and when that was.
    last_recall: (u64, Instant),
    /// Set after an error, until the next listing.
    has_failed: bool,
}

impl Recaller {
    /// Finds new waitlists, and returns the number of all.
    async fn list(&mut self) -> Result<usize, QueueError> {
        self.served.iter_mut().for_each(|served| served.has_failed = false);
        let listed = self.waitlists.list().await?;
        let mut causes = Causes::new();
        for (waitlist, tickets) in &listed {
            let (sum, tenants) = causes.entry(waitlist.cause).or_default();
            *sum += tickets;
            tenants.insert(waitlist.tenant);
        }
        let longest = ranked(&causes);
        for served in &mut self.served {
            served.follow(causes.remove(&served.cause).unwrap_or_default().1);
        }
        for (cause, is_always_served) in longest {
            if let Some((_, tenants)) = causes.remove(&cause)
                && (is_always_served || self.recalls.has_room())
            {
                let demand = self.recalls.demand(self.waitlists.stream(), cause);
                self.served.push(Served::new(cause, demand, tenants));
            }
        }
        self.forget_pulled().await?;
        self.served.retain(|served| !served.readers.is_empty());
        Ok(listed.len())
    }

    /// Stops waiting for recalled jobs that went to another worker of the same lane.
    async fn forget_pulled(&self) -> Result<(), QueueError> {
        let is_overdue = |served: &&Served| {
            served.last_recall.1.elapsed() >= LIST_INTERVAL && served.demand.is_expecting()
        };
        let overdue: Vec<&Served> = self.served.iter().filter(is_overdue).collect();
        if !overdue.is_empty() {
            let pulled = self.waitlists.pulled().await?;
            for served in overdue.iter().filter(|served| served.last_recall.0 <= pulled) {
                served.demand.expect_nothing();
            }
        }
        Ok(())
    }

    /// Recalls once for each cause that wants jobs. Returns whether there was one.
    async fn round(&mut self) -> bool {
        let mut recalling = Vec::new();
        for served in &mut self.served {
            if recalling.len() < ROUND_SIZE
                && let Some((position, jobs)) = served.next()
            {
                recalling.push(served.recall(&self.waitlists, &self.recalls, position, jobs));
            }
        }
        let count = join_all(recalling).await.len();
        // If more causes want jobs than a round serves, the others are first next time.
        self.served.rotate_left(count);
        count > 0
    }
}

impl Served {
    fn new(cause: Tag, demand: Arc<Demand>, tenants: HashSet<Tag>) -> Self {
        let readers = VecDeque::new();
        let last_recall = (0, Instant::now());
        let mut served = Self { cause, demand, readers, last_recall, has_failed: false };
        served.follow(tenants);
        served
    }

    /// Reads the waitlists of exactly these `tenants`.
    fn follow(&mut self, mut tenants: HashSet<Tag>) {
        self.readers.retain(|(tenant, _)| tenants.remove(tenant));
        for tenant in tenants {
            let reader = WaitlistReader::new(Waitlist { cause: self.cause, tenant });
            self.readers.push_front((tenant, reader));
        }
    }

    /// The position of the reader that has its turn, and how many jobs it should recall.
    fn next(&self) -> Option<(usize, usize)> {
        if self.has_failed {
            return None;
        }
        let stale = || Some((self.readers.iter().position(|(_, reader)| reader.is_stale())?, 0));
        self.demand.next(self.readers.iter().map(|(tenant, _)| *tenant)).or_else(stale)
    }

    /// Recalls `jobs` by the reader at `position`.
    async fn recall(
        &mut self,
        waitlists: &Waitlists,
        recalls: &Recalls,
        position: usize,
        jobs: usize,
    ) {
        let Some((tenant, mut reader)) = self.readers.remove(position) else {
            return;
        };
        let recalled = waitlists.recall(&mut reader, jobs).await.unwrap_or_else(|error| {
            tracing::debug!(stream = %waitlists.stream(), %error, "jobs not recalled, trying again");
            self.has_failed = true;
            queue::Recalled::default()
        });
        self.demand.expect(tenant, recalled.jobs);
        if recalled.jobs > 0 {
            self.last_recall = (recalled.sequence, Instant::now());
        }
        if !recalled.is_finished {
            self.readers.push_back((tenant, reader));
        }
        let is_long =
            |(_, reader): &(Tag, WaitlistReader)| reader.is_longer_than(recalls.room.still);
        self.demand.set_backlog(self.readers.iter().any(is_long));
    }
}

impl Drop for Served {
    /// The lane may have moved, and its next owner knows nothing of this worker's recalls.
    fn drop(&mut self) {
        self.demand.expect_nothing();
        self.demand.set_backlog(false);
    }
}

/// The causes, the longest first, each with whether it is served even without room.
fn ranked(causes: &Causes) -> Vec<(Tag, bool)> {
    let mut longest = Vec::from_iter(causes);
    // The order of equals must stay, or each listing would admit other causes.
    longest.sort_unstable_by_key(|(cause, (tickets, _))| (Reverse(*tickets), **cause));
    let tenants = causes.values().flat_map(|(_, tenants)| tenants);
    let mut ranks: HashMap<Tag, usize> = tenants.map(|tenant| (*tenant, 0)).collect();
    let for_each = (SERVED_FOR_TENANTS / ranks.len().max(1)).clamp(1, ALWAYS_SERVED);
    let mut ranked = Vec::new();
    for (cause, (_, tenants)) in longest {
        let mut is_always_served = ranked.len() < ALWAYS_SERVED;
        for tenant in tenants {
            let rank = ranks.entry(*tenant).or_default();
            is_always_served |= *rank < for_each;
            *rank += 1;
        }
        ranked.push((*cause, is_always_served));
    }
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_waitlists_of_one_tenant_leave_room_for_another() {
        let of = |tenant: &str| HashSet::from([Tag::of(&tenant)]);
        let slow_sites = (0..1000_u64).map(|site| (Tag::of(&site), (100 + site, of("greedy"))));
        let mut causes: Causes = slow_sites.collect();
        causes.insert(Tag::of(&"google"), (1, of("other")));
        let served = ranked(&causes).into_iter().filter(|(_, is_served)| *is_served);
        let longest = (992..1000_u64).rev().map(|site| Tag::of(&site));
        assert!(served.map(|(cause, _)| cause).eq(longest.chain([Tag::of(&"google")])));
    }
}
