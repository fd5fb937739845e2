//! Stores ready jobs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use model::JobId;

use super::{JobRef, REPEATED};
use crate::jobs::batch;
use crate::nats::commit::{self, Entry};
use crate::nats::group::{Committed, Item};
use crate::{Batching, Publisher, QueueError};

/// How long requeuing a job may take. If it fails, the whole batch is redelivered.
const REQUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// A ready job to publish.
#[derive(Debug, Clone)]
pub(crate) struct ReadyJob {
    id: JobId,
    /// The message to publish if the job is not batched. Jobs for one domain have the same subject.
    entry: Entry,
    batching: Batching,
}

impl Item for ReadyJob {
    fn bytes(&self) -> usize {
        self.entry.payload.len()
    }
}

impl Publisher {
    /// Makes a job ready, bypassing flow control. Once this returns, the job is stored and synced
    /// on a quorum.
    ///
    /// Jobs that arrive during a commit to their stream share the next commit and its sync. Jobs
    /// for the same domain also share a message (ADR 18).
    pub async fn ready(&self, job: JobRef<'_>, payload: Bytes) -> Result<(), QueueError> {
        let entry = self.ready_entry(job, payload);
        self.store_ready(job, ReadyJob { id: job.id, entry, batching: Batching::Allowed }).await
    }

    /// Like `ready`, for a job that an earlier call may have stored, ready or waiting. It gets its own message, and the
    /// worker treats it as [redelivered](crate::Pulled::redelivered). If this is repeated within five minutes, the job
    /// is stored once.
    pub async fn ready_again(&self, job: JobRef<'_>, payload: Bytes) -> Result<(), QueueError> {
        let mut entry = self.ready_entry(job, payload);
        entry.headers.insert(REPEATED, "1");
        self.store_ready(job, ReadyJob { id: job.id, entry, batching: Batching::Single }).await
    }

    /// The ready message for `job`. The stream deduplicates it by the job's id.
    fn ready_entry(&self, job: JobRef<'_>, payload: Bytes) -> Entry {
        let subject = self.lanes.lane(job.to, job.id).ready_subject(job.class, job.to);
        Entry::once(subject, &job.id.to_string(), payload)
    }

    async fn store_ready(&self, job: JobRef<'_>, ready: ReadyJob) -> Result<(), QueueError> {
        let group = &self.streams_of(job).ready;
        match group.commit(ready.clone(), |jobs| self.store_ready_jobs(jobs)).await {
            Committed::Stored => Ok(()),
            // The job may be stored in a batch. Then the stream could not deduplicate a retry.
            Committed::Unknown if ready.batching == Batching::Allowed => Err(QueueError::NotKnown),
            Committed::RetryAlone | Committed::Unknown => self.publish(ready.entry).await,
        }
    }

    /// Stores jobs of one stream. Returns the result for each job, in order.
    async fn store_ready_jobs(&self, jobs: Vec<ReadyJob>) -> Vec<Committed> {
        let batches = batch::group(jobs.iter().map(|job| {
            ((job.batching == Batching::Allowed).then_some(&job.entry.subject), job.bytes())
        }));
        let messages: Vec<Entry> = batches.iter().map(|positions| pack(&jobs, positions)).collect();
        // A few messages are published separately and concurrently.
        let chunk_size = match messages.len() {
            few if few < commit::MIN_BATCH => 1,
            many => many,
        };
        let storing = messages.chunks(chunk_size).map(async |chunk| {
            match commit::store_all(&self.jetstream, chunk).await {
                Ok(()) => vec![Committed::Stored; chunk.len()],
                Err(error) => self.publish_each_again(chunk, &error).await,
            }
        });
        let stored = join_all(storing).await.into_iter().flatten();
        Committed::by_item(&batches, stored)
    }
}

/// Builds one message from the jobs at `positions`.
fn pack(jobs: &[ReadyJob], positions: &[usize]) -> Entry {
    let first = &jobs[positions[0]].entry;
    if positions.len() == 1 {
        return first.clone();
    }
    let packed = positions.iter().map(|at| (jobs[*at].id, jobs[*at].entry.payload.clone()));
    let mut entry = Entry::once(first.subject.clone(), &JobId::fresh().to_string(), Bytes::new());
    entry.payload = batch::encode(&packed.collect::<Vec<_>>(), &mut entry.headers);
    entry
}

/// Returns one job of a batch to the queue, as a separate message.
#[derive(Debug, Clone)]
pub(crate) struct Requeuer {
    pub(crate) publisher: Arc<Publisher>,
    /// The subject of the batch.
    pub(crate) subject: String,
}

impl Requeuer {
    /// Publishes the job again, with a timeout. If the batch is redelivered too, each duplicate
    /// needs the send lock before it is sent.
    ///
    /// Each call uses a new message id. A job may be requeued several times, and the stream would
    /// discard a repeated id.
    pub(crate) async fn store(&self, payload: Bytes) -> Result<(), QueueError> {
        let mut job = Entry::once(self.subject.clone(), &JobId::fresh().to_string(), payload);
        job.headers.insert(REPEATED, "1");
        let _permit = self.publisher.single_publish_permits.acquire().await;
        let stored = tokio::time::timeout(REQUEUE_TIMEOUT, self.publisher.publish(job)).await;
        stored.unwrap_or(Err(QueueError::NotKnown))
    }
}
