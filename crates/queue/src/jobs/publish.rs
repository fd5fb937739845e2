//! Publishes ready jobs. `schedules.rs` publishes jobs that wait.

mod groups;
pub(crate) mod jobs_per_message;
pub(crate) mod overdue;
pub(crate) mod ready_batch;
pub(crate) mod scheduled_batch;
pub(crate) mod schedules;
pub(crate) mod tickets;
pub(crate) mod timers;
pub(crate) mod waiting;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{self, publish::PublishAck};
use backon::Retryable as _;
use bytes::Bytes;
use model::{Class, Domain, JobId};
use tokio::sync::Semaphore;

use self::groups::Groups;
use self::jobs_per_message::JobsPerMessage;
use self::ready_batch::ReadyJob;
use self::scheduled_batch::{IndexCache, WaitingJob};
use self::timers::StreamSize;
use crate::nats::commit::{self, Entry};
use crate::nats::group::Committed;
use crate::{Batching, Lane, LaneMap, QueueError, Stage};

/// The header of a job that may have been stored before.
pub(crate) const REPEATED: &str = "Postrider-Repeated";

/// The delay before each retry of an unacknowledged publish.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(500), Duration::from_millis(1500)];

/// Unpacking a due batch purges its index. This limits the purges that nats-server gets at once.
const UNPACK_CONCURRENCY: usize = 8;
/// After an outage, thousands of publishes could start at once. nats-server would drop some, and
/// their retries would add to the overload.
const SINGLE_PUBLISH_CONCURRENCY: usize = 64;

/// Puts jobs into the queue; cheap to clone.
#[derive(Debug, Clone)]
pub struct Publisher {
    pub(crate) jetstream: jetstream::Context,
    pub(crate) lanes: LaneMap,
    ready: Arc<Groups<ReadyJob>>,
    pub(crate) waiting: Arc<Groups<WaitingJob>>,
    /// The average size of published batches, by name of the ready stream.
    pub(crate) jobs_per_message: Arc<HashMap<String, JobsPerMessage>>,
    /// The cached batch indexes, by name of the deferred stream.
    pub(crate) index_caches: Arc<HashMap<String, IndexCache>>,
    /// The estimated sizes, by name of the deferred stream.
    stream_sizes: Arc<HashMap<String, StreamSize>>,
    /// Limits how many due batches are unpacked at once.
    pub(crate) unpack_permits: Arc<Semaphore>,
    /// Limits concurrent publishes outside a group commit: retried schedules and requeued jobs.
    pub(crate) single_publish_permits: Arc<Semaphore>,
}

impl Publisher {
    pub(crate) fn new(jetstream: jetstream::Context, lanes: LaneMap) -> Self {
        let average =
            |lane: &Lane, class| (lane.stream(class, Stage::Ready), JobsPerMessage::of(1));
        let jobs_per_message =
            lanes.lanes().flat_map(|lane| Class::ALL.map(|class| average(lane, class))).collect();
        Self {
            jetstream,
            ready: Arc::new(Groups::of(&lanes, commit::BATCH_LIMITS)),
            waiting: Arc::new(Groups::of(&lanes, scheduled_batch::BATCH_LIMITS)),
            jobs_per_message: Arc::new(jobs_per_message),
            index_caches: Arc::new(by_deferred_stream(&lanes)),
            stream_sizes: Arc::new(by_deferred_stream(&lanes)),
            unpack_permits: Arc::new(Semaphore::new(UNPACK_CONCURRENCY)),
            single_publish_permits: Arc::new(Semaphore::new(SINGLE_PUBLISH_CONCURRENCY)),
            lanes,
        }
    }

    /// The map that assigns jobs to lanes.
    pub fn lanes(&self) -> &LaneMap {
        &self.lanes
    }

    /// Makes a job ready in `lane`. Once this returns, the job is stored and synced on a quorum.
    ///
    /// Jobs that arrive during a commit to their stream share the next commit and its sync. Jobs
    /// for the same domain also share a message (ADR 18).
    pub async fn ready(
        &self,
        lane: &Lane,
        class: Class,
        to: &Domain,
        job: JobId,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let mut job = ready_job(lane, class, to, job, payload);
        job.batching = Batching::Allowed;
        self.store_ready(lane, class, job).await
    }

    /// Like `ready`, for a job that an earlier call may have stored, in this lane or another. It
    /// gets its own message, and the worker treats it as [redelivered](crate::Pulled::redelivered).
    /// If this is repeated in the same lane within five minutes, the job is stored once.
    pub async fn ready_again(
        &self,
        lane: &Lane,
        class: Class,
        to: &Domain,
        job: JobId,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let mut job = ready_job(lane, class, to, job, payload);
        job.entry.headers.insert(REPEATED, "1");
        self.store_ready(lane, class, job).await
    }

    async fn store_ready(
        &self,
        lane: &Lane,
        class: Class,
        job: ReadyJob,
    ) -> Result<(), QueueError> {
        let store = |jobs| self.store_ready_jobs(lane, class, jobs);
        let stored = match self.ready.group(lane, class) {
            Some(group) => group.commit(job.clone(), store).await,
            None => Committed::RetryAlone,
        };
        match stored {
            Committed::Stored => Ok(()),
            // The job may be stored in a batch. Then the stream could not deduplicate a retry.
            Committed::Unknown if job.batching == Batching::Allowed => Err(QueueError::NotKnown),
            Committed::RetryAlone | Committed::Unknown => self.publish(job.entry).await.map(drop),
        }
    }

    /// Publishes `entry`. Retries a few times after transient errors.
    pub(crate) async fn publish(&self, entry: Entry) -> Result<PublishAck, QueueError> {
        (|| self.publish_once(entry.clone()))
            .retry(RETRY_DELAYS.into_iter())
            .when(QueueError::is_transient)
            .await
    }

    pub(crate) async fn publish_once(&self, entry: Entry) -> Result<PublishAck, QueueError> {
        let acknowledged = self
            .jetstream
            .publish_with_headers(entry.subject, entry.headers, entry.payload)
            .await?;
        Ok(acknowledged.await?)
    }
}

/// A default value for each deferred stream, by its name.
fn by_deferred_stream<T: Default>(lanes: &LaneMap) -> HashMap<String, T> {
    let names =
        lanes.lanes().flat_map(|lane| Class::ALL.map(|class| lane.stream(class, Stage::Deferred)));
    names.map(|name| (name, T::default())).collect()
}

/// An unbatched job, which the stream deduplicates by its id.
fn ready_job(lane: &Lane, class: Class, to: &Domain, id: JobId, payload: Bytes) -> ReadyJob {
    let subject = lane.ready_subject(class, to);
    ReadyJob {
        id,
        entry: Entry::once(subject, &id.to_string(), payload),
        batching: Batching::Single,
    }
}
