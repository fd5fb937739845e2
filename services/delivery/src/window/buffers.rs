//! The buffers of a window: their limits, and when they are refilled. Buffers are independent of
//! destinations: a buffer's size follows from its drain rate.

use std::collections::HashMap;

use model::{Class, Tenant};
use queue::{Lane, WaitReason};

use super::{BUFFERED_PART, IN_LINE_PART};

/// A buffer is refilled with this many seconds' worth of jobs at its drain rate, and holds at most
/// twice that.
const SECONDS: u64 = 3;
/// While no jobs leave, a destination's buffer is refilled to 1/`STILL_PART` of the window.
const STILL_PART: u64 = 80;
/// A waitlist counts as a backlog for this many measurements after it was last seen.
const BACKLOG_SECONDS: u8 = 3;

/// Names a buffer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct BufferKey {
    pub(crate) lane: Lane,
    pub(crate) class: Class,
    pub(crate) tenant: Tenant,
    pub(crate) cause: WaitReason,
}

#[derive(Debug)]
pub(super) struct Buffers {
    window: u64,
    min_job_size: u64,
    /// The bytes of jobs that are kept queued for admission, for one stream or one buffer.
    pub(super) in_line: u64,
    by_key: HashMap<BufferKey, Buffer>,
    /// The sums of [`Buffer::held`].
    used: u64,
    by_tenant: HashMap<Tenant, u64>,
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Buffer {
    /// The bytes of the jobs in the buffer.
    pub(super) level: u64,
    /// The bytes that are promoted and not pulled yet. Negative if more arrived than expected.
    coming: i64,
    /// The bytes promoted since the last measurement.
    promoted: i64,
    /// The bytes that have left since the last measurement, and the drain rate per second.
    pub(super) left: u64,
    rate: u64,
    /// Above zero while the buffer's waitlist has jobs.
    backlog: u8,
}

impl Buffer {
    pub(super) fn has_backlog(&self) -> bool {
        self.backlog > 0
    }

    pub(super) fn record_backlog(&mut self) {
        self.backlog = BACKLOG_SECONDS;
    }

    /// The bytes in the buffer, plus those promoted for it and not pulled yet.
    pub(super) fn held(&self) -> u64 {
        self.level + self.coming.max(0).unsigned_abs()
    }
}

/// The shortfall from `target`, once it reaches a quarter of `target`. Smaller refills would cost
/// more per job.
pub(super) fn refill(held: u64, target: u64) -> u64 {
    if 4 * held <= 3 * target { target - held } else { 0 }
}

/// Whether jobs with this `cause` wait only for admission, once they are promoted.
pub(super) fn ends_with_admission(cause: WaitReason) -> bool {
    matches!(cause, WaitReason::Turn | WaitReason::Time | WaitReason::Suspension(_))
}

impl Buffers {
    pub(super) fn new(window: u64, min_job_size: u64) -> Self {
        let in_line = window / IN_LINE_PART;
        Self {
            window,
            min_job_size,
            in_line,
            by_key: HashMap::new(),
            used: 0,
            by_tenant: HashMap::new(),
        }
    }

    pub(super) fn get(&self, key: &BufferKey) -> Buffer {
        self.by_key.get(key).copied().unwrap_or(self.empty())
    }

    pub(super) fn get_mut(&mut self, key: &BufferKey) -> &mut Buffer {
        let empty = self.empty();
        self.by_key.entry(key.clone()).or_insert(empty)
    }

    /// A new buffer. Until its jobs have stood still, it is assumed to drain one a second.
    fn empty(&self) -> Buffer {
        Buffer { rate: self.min_job_size, ..Buffer::default() }
    }

    pub(super) fn add(&mut self, key: &BufferKey, size: u64) {
        self.resize(key, |buffer| buffer.level += size);
    }

    /// Adds a job that was promoted for the buffer `key`.
    pub(super) fn add_promoted(&mut self, key: &BufferKey, size: u64) {
        self.resize(key, |buffer| {
            buffer.level += size;
            buffer.coming -= size.cast_signed();
        });
    }

    pub(super) fn remove(&mut self, key: &BufferKey, size: u64) {
        self.resize(key, |buffer| buffer.level -= size);
    }

    /// Applies a `change` of what a buffer holds, and keeps the sums.
    fn resize(&mut self, key: &BufferKey, change: impl FnOnce(&mut Buffer)) {
        let buffer = self.get_mut(key);
        let before = buffer.held();
        change(buffer);
        let after = buffer.held();
        for sum in [&mut self.used, self.by_tenant.entry(key.tenant.clone()).or_default()] {
            *sum = *sum + after - before;
        }
    }

    /// Whether the buffers together exceed their part of the window.
    pub(super) fn are_overfull(&self) -> bool {
        self.used > self.window / BUFFERED_PART
    }

    /// The current limit of the buffer `key`, in bytes.
    ///
    /// Buffers use a dynamic threshold (Choudhury and Hahne, 1998): a tenant holds at most twice
    /// the remaining free space, and each of its buffers at most what the tenant has left. With
    /// jobs that will leave within seconds, the tenant may hold three times the free space, and
    /// with those next in line for admission four times. So there is always space for another
    /// tenant, and mail that stands still cannot crowd out mail that moves.
    pub(super) fn limit(&self, key: &BufferKey) -> u64 {
        let buffer = self.get(key);
        let free = (self.window / BUFFERED_PART).saturating_sub(self.used - buffer.held());
        let of_tenant =
            self.by_tenant.get(&key.tenant).copied().unwrap_or_default() - buffer.held();
        let threshold = |multiple: u64| (multiple * free).saturating_sub(of_tenant) / 4;
        let limit = match key.cause {
            cause if ends_with_admission(cause) => {
                threshold(4).min(3 * free / 4).min(self.min_job_size.max(2 * self.in_line))
            }
            // Each of these jobs waits for its own timeout, so holding more of them drains the
            // backlog faster.
            WaitReason::Dns | WaitReason::Connection => threshold(2),
            _ => {
                let still = threshold(2).min(2 * self.window / STILL_PART);
                still.max(threshold(3).min(2 * SECONDS * buffer.rate))
            }
        };
        limit - limit % self.min_job_size
    }

    /// How many bytes to promote for the buffer `key`. Also marks it as having a backlog.
    pub(super) fn wanted(&mut self, key: &BufferKey) -> u64 {
        // Even without any room, a tenant's mail that can leave is promoted one message at a time.
        let target = (self.limit(key) / 2).max(ends_with_admission(key.cause).into());
        let buffer = self.get_mut(key);
        buffer.record_backlog();
        buffer.coming = buffer.coming.max(0);
        refill(buffer.held(), target)
    }

    /// Changes the bytes reserved for promoted jobs from `before` to `after`.
    pub(super) fn expect(&mut self, key: &BufferKey, before: u64, after: u64) {
        let more = after.cast_signed() - before.cast_signed();
        self.resize(key, |buffer| {
            buffer.coming += more;
            buffer.promoted += more;
        });
    }

    /// Updates the drain rates. Call it once a second.
    pub(super) fn measure(&mut self) {
        self.by_key.retain(|_, buffer| {
            // An empty buffer says nothing about its destination.
            if buffer.level + buffer.left > 0 {
                buffer.rate = std::mem::take(&mut buffer.left).max(buffer.rate * 3 / 4);
            }
            // Jobs that have not come within a second went to another worker of the same lane.
            buffer.coming = buffer.coming.min(std::mem::take(&mut buffer.promoted).max(0));
            buffer.backlog = buffer.backlog.saturating_sub(1);
            buffer.level > 0 || buffer.has_backlog()
        });
        self.by_tenant.clear();
        for (key, buffer) in &self.by_key {
            *self.by_tenant.entry(key.tenant.clone()).or_default() += buffer.held();
        }
        self.used = self.by_tenant.values().sum();
    }
}
