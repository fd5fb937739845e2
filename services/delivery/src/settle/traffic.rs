//! Recent results for operators: the numbers of the last minute, and the last attempt for each domain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::v1::Limit;
use model::{
    BounceClass, Domain, Event, EventKind, Job, Provider, Tenant, Timestamp, is_connect_timeout,
};
use moka::sync::Cache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The last minute is a ring of buckets. A new bucket replaces the oldest.
const BUCKETS: usize = 12;
const BUCKET: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// How long the last attempt for a domain is remembered: longer than the pauses between attempts.
const RETENTION: Duration = Duration::from_secs(12 * 3600);
/// The capacity of each cache.
const MAX_ENTRIES: u64 = 50_000;

/// The recent results of a worker.
#[derive(Debug)]
pub(crate) struct Traffic {
    since: Instant,
    minutes: Cache<(Tenant, Domain), Arc<Mutex<Minute>>>,
    attempts: Cache<Domain, Arc<Mutex<LastAttempts>>>,
    scheduled: Cache<(Tenant, Domain), Arc<Mutex<DueCounts>>>,
}

/// The number of scheduled jobs, by the bucket in which they are due.
type DueCounts = BTreeMap<u64, u64>;

impl Default for Traffic {
    fn default() -> Self {
        let minutes = Cache::builder()
            .max_capacity(MAX_ENTRIES)
            .time_to_idle(MINUTE);
        let attempts = Cache::builder()
            .max_capacity(MAX_ENTRIES)
            .time_to_idle(RETENTION);
        let scheduled = Cache::builder()
            .max_capacity(MAX_ENTRIES)
            .time_to_idle(RETENTION);
        Self {
            since: Instant::now(),
            minutes: minutes.build(),
            attempts: attempts.build(),
            scheduled: scheduled.build(),
        }
    }
}

/// Numbers of attempts, by result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Mails that were delivered.
    pub(crate) sent: u64,
    /// Attempts that failed temporarily.
    pub(crate) deferred: u64,
    /// Messages that were refused permanently.
    pub(crate) bounced: u64,
}

/// How the last attempts for a domain ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastAttempts {
    pub(crate) delivered_at: Option<Timestamp>,
    pub(crate) failure: Option<Failure>,
}

/// An attempt that failed temporarily.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) at: Timestamp,
    /// The provider, if the attempt got as far as an exchanger.
    pub(crate) provider: Option<Provider>,
    /// The reply, or what happened.
    pub(crate) text: String,
    /// Whether no connection was made.
    pub(crate) is_unreachable: bool,
    /// The limit that it indicates, if the server did not answer in time.
    pub(crate) silence: Option<Limit>,
}

impl Traffic {
    /// Records a delivery, a deferral or a bounce. Ignores other events.
    pub(crate) fn record_attempt(&self, event: &Event) {
        let mut counts = Counts::default();
        match event.kind {
            EventKind::Delivered => counts.sent = 1,
            EventKind::Deferred => counts.deferred = 1,
            EventKind::Bounced => counts.bounced = 1,
            _ => return,
        }
        let domain = event.recipient.domain();
        let key = (event.tenant.clone(), domain.clone());
        let minute = self.minutes.get_with(key, Arc::default);
        lock(&minute).add(self.bucket(), counts);
        if event.kind == EventKind::Bounced {
            return;
        }
        let last = self.attempts.get_with_by_ref(domain, Arc::default);
        let mut last = lock(&last);
        match event.kind {
            EventKind::Delivered => last.delivered_at = Some(event.occurred_at),
            _ => last.failure = Some(Failure::of(event)),
        }
    }

    /// What happened in the last minute, by tenant and domain.
    pub(crate) fn last_minute(&self) -> Vec<((Tenant, Domain), Counts)> {
        let bucket = self.bucket();
        let all = self.minutes.iter();
        all.map(|(key, minute)| ((*key).clone(), lock(&minute).sum(bucket)))
            .collect()
    }

    /// Records a job that was deferred or postponed for `time`.
    pub(crate) fn record_scheduled(&self, job: &Job, time: Duration) {
        let key = (job.tenant.clone(), job.destination().clone());
        let due = self.scheduled.get_with(key, Arc::default);
        let mut due = lock(&due);
        remove_returned(&mut due, self.bucket());
        *due.entry(self.bucket_in(time)).or_default() += 1;
    }

    /// Stops counting a scheduled job that was cancelled at `now`, before it was due. A job that
    /// its sender planned for later was never counted.
    pub(crate) fn record_cancelled(&self, job: &Job, now: Timestamp) {
        if job.send_at.is_some_and(|send_at| send_at > now) {
            return;
        }
        let key = (job.tenant.clone(), job.destination().clone());
        let Some(due) = self.scheduled.get(&key) else {
            return;
        };
        let mut due = lock(&due);
        if let Some(mut last) = due.last_entry() {
            *last.get_mut() -= 1;
            if *last.get() == 0 {
                last.remove();
            }
        }
    }

    /// How many deferred or postponed jobs are not due yet, by tenant and domain.
    pub(crate) fn scheduled(&self) -> Vec<((Tenant, Domain), u64)> {
        let bucket = self.bucket();
        let all = self.scheduled.iter().map(|(key, due)| {
            let mut due = lock(&due);
            remove_returned(&mut due, bucket);
            ((*key).clone(), due.values().sum::<u64>())
        });
        all.filter(|(_, jobs)| *jobs > 0).collect()
    }

    /// How the last attempts for `domain` ended.
    pub(crate) fn last_attempts(&self, domain: &Domain) -> Option<LastAttempts> {
        let last = self.attempts.get(domain)?;
        Some(lock(&last).clone())
    }

    /// The number of the current bucket, counted from the worker's start.
    fn bucket(&self) -> u64 {
        self.bucket_in(Duration::ZERO)
    }

    fn bucket_in(&self, time: Duration) -> u64 {
        (self.since.elapsed() + time).as_secs() / BUCKET.as_secs()
    }
}

impl Failure {
    fn of(event: &Event) -> Self {
        let reply = event.reply.as_ref().map(ToString::to_string);
        let is_unreachable = event.reply.is_none()
            && matches!(
                event.bounce_class,
                Some(BounceClass::Connect | BounceClass::Dns | BounceClass::Timeout)
            );
        Self {
            at: event.occurred_at,
            provider: event.hop.as_ref().map(|hop| hop.provider.clone()),
            text: reply.unwrap_or_else(|| event.detail.clone()),
            is_unreachable,
            silence: match event.bounce_class.filter(|_| is_unreachable) {
                Some(class) if is_connect_timeout(class, &event.detail) => {
                    Some(Limit::NoConnection)
                }
                Some(BounceClass::Timeout) => Some(Limit::SilentServer),
                _ => None,
            },
        }
    }
}

/// Removes the jobs that were due before `bucket`.
fn remove_returned(due: &mut DueCounts, bucket: u64) {
    while let Some(first) = due.first_entry()
        && *first.key() < bucket
    {
        first.remove();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}

/// Counts of the last minute.
#[derive(Debug, Default)]
struct Minute {
    buckets: [Counts; BUCKETS],
    /// The number of the newest bucket.
    newest: u64,
}

impl Minute {
    fn add(&mut self, bucket: u64, counts: Counts) {
        self.advance_to(bucket);
        let now = &mut self.buckets[bucket as usize % BUCKETS];
        now.sent += counts.sent;
        now.deferred += counts.deferred;
        now.bounced += counts.bounced;
    }

    fn sum(&mut self, bucket: u64) -> Counts {
        self.advance_to(bucket);
        let sum = |count: fn(&Counts) -> u64| self.buckets.iter().map(count).sum();
        Counts {
            sent: sum(|bucket| bucket.sent),
            deferred: sum(|bucket| bucket.deferred),
            bounced: sum(|bucket| bucket.bounced),
        }
    }

    /// Clears the buckets that are over a minute old.
    fn advance_to(&mut self, bucket: u64) {
        let begun = bucket.saturating_sub(self.newest).min(BUCKETS as u64);
        for new in 0..begun {
            self.buckets[(bucket - new) as usize % BUCKETS] = Counts::default();
        }
        self.newest = self.newest.max(bucket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_scheduled_job_counts_until_it_returns() {
        let (traffic, job) = (Traffic::default(), crate::judge::tests::job());
        for seconds in [60, 60, 3600] {
            traffic.record_scheduled(&job, Duration::from_secs(seconds));
        }
        let key = (job.tenant.clone(), job.destination().clone());
        assert_eq!(traffic.scheduled(), [(key.clone(), 3)]);
        tokio::time::advance(MINUTE + BUCKET).await;
        assert_eq!(traffic.scheduled(), [(key.clone(), 1)]);
        tokio::time::advance(60 * MINUTE).await;
        assert!(traffic.scheduled().is_empty());
        for _ in 0..2 {
            traffic.record_scheduled(&job, MINUTE);
        }
        let now = job.accepted_at;
        let planned = Job {
            send_at: now.checked_add(MINUTE).ok(),
            ..job.clone()
        };
        traffic.record_cancelled(&planned, now);
        assert_eq!(
            traffic.scheduled(),
            [(key.clone(), 2)],
            "it was never counted"
        );
        traffic.record_cancelled(&job, now);
        assert_eq!(traffic.scheduled(), [(key, 1)]);
        traffic.record_cancelled(&job, now);
        traffic.record_cancelled(&job, now);
        assert!(traffic.scheduled().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn returned_jobs_are_removed_without_a_query() {
        let (traffic, job) = (Traffic::default(), crate::judge::tests::job());
        for _ in 0..100 {
            traffic.record_scheduled(&job, MINUTE);
            tokio::time::advance(MINUTE).await;
        }
        let key = (job.tenant.clone(), job.destination().clone());
        let due = traffic.scheduled.get(&key).unwrap();
        assert!(lock(&due).len() <= 2);
    }

    #[test]
    fn traffic_counts_the_last_minute() {
        let sent = |sent| Counts {
            sent,
            ..Counts::default()
        };
        let mut minute = Minute::default();
        minute.add(3, sent(5));
        minute.add(3, sent(1));
        minute.add(14, sent(10));
        assert_eq!(minute.sum(14), sent(16));
        assert_eq!(minute.sum(15), sent(10));
        assert_eq!(minute.sum(26), sent(0));
        minute.add(1000, sent(2));
        assert_eq!(minute.sum(1000), sent(2));
    }
}
