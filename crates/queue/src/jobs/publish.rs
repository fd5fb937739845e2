//! Puts jobs into the queue.

mod credit;
pub(crate) mod ready;

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use backon::Retryable as _;
use bytes::Bytes;
use futures_util::future::join_all;
use model::{Class, Domain, Job, JobId, Tenant, Timestamp};
use tokio::sync::Semaphore;

use self::credit::Credit;
use self::ready::ReadyJob;
use super::pull::consumer;
use super::waiting::find::TicketIndexes;
use super::waiting::store::{self, NewWait};
use crate::nats::commit::{self, Entry, publish_one};
use crate::nats::group::{Committed, Group};
use crate::{Lane, LaneMap, QueueError, Stage};

/// The header of a job that may have been stored before.
pub(crate) const REPEATED: &str = "Postrider-Repeated";

/// The delay before each retry of an unacknowledged publish.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(500), Duration::from_millis(1500)];

/// After an outage, thousands of publishes could start at once. nats-server would drop some, and
/// their retries would add to the overload.
const SINGLE_PUBLISH_CONCURRENCY: usize = 64;

/// A job's id, and the fields that determine its stream and subject.
#[derive(Debug, Clone, Copy)]
pub struct JobRef<'a> {
    /// Its id.
    pub id: JobId,
    /// Its tenant.
    pub tenant: &'a Tenant,
    /// Its class.
    pub class: Class,
    /// The domain of its recipient.
    pub to: &'a Domain,
}

impl<'a> From<&'a Job> for JobRef<'a> {
    fn from(job: &'a Job) -> Self {
        Self { id: job.id, tenant: &job.tenant, class: job.class, to: job.destination() }
    }
}

/// How many jobs a message has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recipients {
    /// One. Such a job may overtake its tenant's backlog.
    One,
    /// More than one.
    Many,
}

impl Recipients {
    /// For a message with `count` jobs.
    pub fn of(count: usize) -> Self {
        if count == 1 { Self::One } else { Self::Many }
    }
}

/// Puts jobs into the queue; cheap to clone.
#[derive(Debug, Clone)]
pub struct Publisher {
    pub(crate) jetstream: jetstream::Context,
    pub(crate) lanes: LaneMap,
    /// For each lane, by class.
    streams: Arc<[[LaneStreams; 2]]>,
    /// Limits concurrent publishes outside a group commit: retried waits and requeued jobs.
    pub(crate) single_publish_permits: Arc<Semaphore>,
}

/// This process's state for the ready and waiting streams of one lane and class.
#[derive(Debug)]
pub(crate) struct LaneStreams {
    ready: Group<ReadyJob>,
    credit: Credit,
    pub(crate) waiting: Group<NewWait>,
    pub(crate) indexes: TicketIndexes,
}

impl Publisher {
    pub(crate) fn new(jetstream: jetstream::Context, lanes: LaneMap) -> Self {
        let new = |_| LaneStreams {
            ready: Group::new(commit::BATCH_LIMITS),
            credit: Credit::default(),
            waiting: Group::new(store::BATCH_LIMITS),
            indexes: TicketIndexes::default(),
        };
        Self {
            jetstream,
            streams: lanes.lanes().map(|_| Class::ALL.map(new)).collect(),
            single_publish_permits: Arc::new(Semaphore::new(SINGLE_PUBLISH_CONCURRENCY)),
            lanes,
        }
    }

    /// The map that assigns jobs to lanes.
    pub fn lanes(&self) -> &LaneMap {
        &self.lanes
    }

    /// Stores a new job that is due now. It goes to the ready stream while the workers keep up with
    /// its lane, and otherwise to its tenant's waitlist.  Once this returns, the job is stored and
    /// synced on a quorum.
    pub async fn submit(
        &self,
        job: JobRef<'_>,
        recipients: Recipients,
        expires_at: Timestamp,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let ask = async {
            let stream = self.lanes.lane(job.to, job.id).stream(job.class, Stage::Ready);
            Box::pin(consumer::progress(&self.jetstream, &stream)).await.ok()
        };
        let single_of = (recipients == Recipients::One).then_some(job.tenant);
        match self.streams_of(job).credit.take(single_of, ask).await {
            Some(_storing) => self.ready(job, payload).await,
            None => Box::pin(self.wait_for_first_turn(job, expires_at, payload)).await,
        }
    }

    pub(crate) fn streams_of(&self, job: JobRef<'_>) -> &LaneStreams {
        self.streams(self.lanes.lane(job.to, job.id), job.class)
    }

    pub(crate) fn streams(&self, lane: Lane, class: Class) -> &LaneStreams {
        &self.streams[lane.number()][usize::from(class == Class::Bulk)]
    }

    /// Republishes `messages` one by one after an `error` that may have stored some of them. The
    /// stream deduplicates them by id.
    pub(crate) async fn publish_each_again(
        &self,
        messages: &[Entry],
        error: &QueueError,
    ) -> Vec<Committed> {
        tracing::debug!(%error, messages = messages.len(), "batch not stored, publishing each message again");
        let publishing = messages.iter().map(async |message| {
            match self.publish(message.clone()).await {
                Ok(()) => Committed::Stored,
                // A single job may fit although the batch does not. If not, it gets its own error.
                Err(again) if !error.is_transient() && !again.is_transient() => {
                    Committed::RetryAlone
                }
                Err(_) => Committed::Unknown,
            }
        });
        join_all(publishing).await
    }

    /// Publishes `entry`. Retries a few times after transient errors.
    pub(crate) async fn publish(&self, entry: Entry) -> Result<(), QueueError> {
        (|| publish_one(&self.jetstream, &entry))
            .retry(RETRY_DELAYS.into_iter())
            .when(QueueError::is_transient)
            .await
    }
}
