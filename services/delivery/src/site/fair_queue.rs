//! The order of the jobs that wait for the same site.
//!
//! Transactional jobs go before bulk jobs, eight to one, so that both always move on. Within a class, tenants take
//! turns by bytes (deficit round robin). So a million jobs of one tenant delay another tenant's next job by one turn
//! only.

mod tenant_queue;

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use model::{Class, ClassTurns, Tenant};
use queue::Stage;
use tokio::time::Instant;

use self::tenant_queue::TenantQueue;
use crate::job::ActiveJob;
use crate::job::window::Stay;

/// Bytes that a tenant may send in one turn.
const QUANTUM: u64 = 64 << 10;
/// The fixed cost of a message, in bytes, added to its size.
const OVERHEAD: u64 = 4 << 10;

/// The properties of a job that decide its position.
pub(crate) trait Waiting {
    /// The class it belongs to.
    fn class(&self) -> Class;
    /// The tenant it belongs to.
    fn tenant(&self) -> &Tenant;
    /// Bytes to send.
    fn size(&self) -> u64;
    /// Bytes of memory that it uses while it waits.
    fn memory(&self) -> u64;
    /// Whether it may be postponed to make room for others.
    fn is_postponable(&self) -> bool;
    /// Whether it came from a schedule. Other jobs are called fresh.
    fn was_scheduled(&self) -> bool;
}

impl Waiting for ActiveJob {
    fn class(&self) -> Class {
        self.job.class
    }

    fn tenant(&self) -> &Tenant {
        &self.job.tenant
    }

    fn size(&self) -> u64 {
        self.job.body_size
    }

    fn memory(&self) -> u64 {
        self.occupancy.bytes()
    }

    fn is_postponable(&self) -> bool {
        self.occupancy.stay() == Stay::Bounded && self.recalled.is_none()
    }

    fn was_scheduled(&self) -> bool {
        self.stage == Stage::Deferred
    }
}

/// Jobs in fair order.
pub(crate) struct FairQueue<J> {
    transactional: ClassQueue<J>,
    bulk: ClassQueue<J>,
    turns: ClassTurns,
}

impl<J> Default for FairQueue<J> {
    fn default() -> Self {
        Self {
            transactional: ClassQueue::default(),
            bulk: ClassQueue::default(),
            turns: ClassTurns::default(),
        }
    }
}

impl<J: Waiting> FairQueue<J> {
    pub(crate) fn len(&self) -> usize {
        self.transactional.len + self.bulk.len
    }

    /// How many may be postponed.
    pub(crate) fn postponable(&self) -> usize {
        self.transactional.postponable + self.bulk.postponable
    }

    /// Bytes of memory that the waiting jobs use.
    pub(crate) fn memory(&self) -> u64 {
        self.transactional.memory + self.bulk.memory
    }

    pub(crate) fn push(&mut self, job: J, now: Instant) {
        self.of(job.class()).push(job, now);
    }

    /// Returns a job that was not sent to the front of its tenant's queue.
    pub(crate) fn push_front(&mut self, job: J, now: Instant) {
        self.of(job.class()).push_front(job, now);
    }

    /// The class of the next job.
    pub(crate) fn next_class(&self) -> Option<Class> {
        self.turns.next(|class| match class {
            Class::Transactional => self.transactional.len > 0,
            Class::Bulk => self.bulk.len > 0,
        })
    }

    /// The tenant of the jobs of `class`, if they have only one.
    pub(crate) fn sole_tenant(&self, class: Class) -> Option<&Tenant> {
        let tenants = match class {
            Class::Transactional => &self.transactional.tenants,
            Class::Bulk => &self.bulk.tenants,
        };
        tenants.front().filter(|_| tenants.len() == 1)
    }

    /// Passes the turn of bulk mail on to transactional mail.
    pub(crate) fn skip_bulk(&mut self) {
        self.turns = ClassTurns::default();
    }

    pub(crate) fn pop(&mut self) -> Option<J> {
        let class = self.next_class()?;
        self.turns.record(class);
        self.of(class).pop()
    }

    /// Removes postponable jobs until only `keep` of them remain (ADR 11). Bulk goes before
    /// transactional. Within a class, the tenant with the most postponable jobs loses one: its
    /// oldest fresh job, or else its newest job from a schedule.
    pub(crate) fn shed(&mut self, keep: usize) -> Vec<J> {
        let mut shed = Vec::new();
        while self.postponable() > keep {
            match self.bulk.shed().or_else(|| self.transactional.shed()) {
                Some(job) => shed.push(job),
                None => break,
            }
        }
        shed
    }

    /// Removes and returns all matching jobs.
    pub(crate) fn take(&mut self, matches: impl Fn(&J) -> bool) -> Vec<J> {
        let mut taken = self.transactional.take(&matches);
        taken.extend(self.bulk.take(&matches));
        taken
    }

    /// All waiting jobs, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &J> {
        let classes = [&self.transactional, &self.bulk].into_iter();
        let tenants = classes.flat_map(|class| class.jobs.values());
        tenants.flat_map(TenantQueue::iter)
    }

    /// The arrival time of the job that has waited longest.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        [self.transactional.oldest(), self.bulk.oldest()].into_iter().flatten().min()
    }

    fn of(&mut self, class: Class) -> &mut ClassQueue<J> {
        match class {
            Class::Transactional => &mut self.transactional,
            Class::Bulk => &mut self.bulk,
        }
    }
}

/// The jobs of one class: tenants in round-robin order, each with its own queue.
struct ClassQueue<J> {
    tenants: VecDeque<Tenant>,
    jobs: HashMap<Tenant, TenantQueue<J>>,
    len: usize,
    postponable: usize,
    memory: u64,
}

impl<J> Default for ClassQueue<J> {
    fn default() -> Self {
        Self { tenants: VecDeque::new(), jobs: HashMap::new(), len: 0, postponable: 0, memory: 0 }
    }
}

impl<J: Waiting> ClassQueue<J> {
    fn push(&mut self, job: J, now: Instant) {
        self.count_in(&job);
        let queue = self.tenant_queue(&job);
        queue.deque_for(&job).push_back((job, now));
    }

    fn push_front(&mut self, job: J, now: Instant) {
        self.count_in(&job);
        let queue = self.tenant_queue(&job);
        // Backdate the job, so that it precedes both fresh and scheduled jobs.
        let first = queue.first().and_then(|(_, since)| since.checked_sub(Duration::from_nanos(1)));
        queue.deque_for(&job).push_front((job, first.unwrap_or(now)));
    }

    fn count_in(&mut self, job: &J) {
        let postponable = usize::from(job.is_postponable());
        self.len += 1;
        self.postponable += postponable;
        self.memory += job.memory();
        self.tenant_queue(job).postponable += postponable;
    }

    fn count_out(&mut self, job: &J) {
        self.len -= 1;
        self.postponable -= usize::from(job.is_postponable());
        self.memory -= job.memory();
    }

    fn tenant_queue(&mut self, job: &J) -> &mut TenantQueue<J> {
        let tenant = job.tenant();
        if !self.jobs.contains_key(tenant) {
            self.tenants.push_back(tenant.clone());
        }
        self.jobs.entry(tenant.clone()).or_insert_with(TenantQueue::new)
    }

    fn pop(&mut self) -> Option<J> {
        loop {
            let tenant = self.tenants.front()?.clone();
            let queue = self.jobs.get_mut(&tenant)?;
            let cost = queue.first().map_or(0, |(job, _)| job.size() + OVERHEAD);
            if queue.deficit < cost {
                queue.deficit += QUANTUM;
                self.tenants.rotate_left(1);
                continue;
            }
            queue.deficit -= cost;
            let job = queue.pop()?;
            if queue.len() == 0 {
                self.jobs.remove(&tenant);
                self.tenants.pop_front();
            }
            self.count_out(&job);
            return Some(job);
        }
    }

    /// Takes a job that may be postponed from the tenant with the most of them.
    fn shed(&mut self) -> Option<J> {
        let queues = self.jobs.iter_mut();
        let (tenant, queue) = queues.max_by_key(|(_, queue)| queue.postponable)?;
        let job = queue.shed()?;
        if queue.len() == 0 {
            let tenant = tenant.clone();
            self.jobs.remove(&tenant);
            self.tenants.retain(|waiting| *waiting != tenant);
        }
        self.count_out(&job);
        Some(job)
    }

    fn take(&mut self, matches: impl Fn(&J) -> bool) -> Vec<J> {
        let queues = self.jobs.values_mut();
        let taken: Vec<J> = queues.flat_map(|queue| queue.take(&matches)).collect();
        self.jobs.retain(|_, queue| queue.len() > 0);
        self.tenants.retain(|tenant| self.jobs.contains_key(tenant));
        taken.iter().for_each(|job| self.count_out(job));
        taken
    }

    fn oldest(&self) -> Option<Instant> {
        self.jobs.values().filter_map(|queue| queue.first().map(|(_, since)| *since)).min()
    }
}

#[cfg(test)]
mod tests;
