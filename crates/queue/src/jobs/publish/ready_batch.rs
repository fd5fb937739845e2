//! Several ready jobs for the same domain in one message (ADR 18, ADR 3).
//!
//! A nats-server stores, delivers and removes single messages, and small messages cost as much as large ones. So jobs
//! that arrive together share a message. The worker that pulls the message gets a lease for each job. nats-server
//! removes the message after the last job is settled.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use bytes::Bytes;
use futures_util::future::join_all;
use model::{Class, JobId};

use super::{REPEATED, scheduled_batch};
use crate::nats::commit::{self, Entry};
use crate::nats::group::{Committed, Item};
use crate::{Batching, Lane, Publisher, QueueError, Stage};

/// The header of a batch.
pub(crate) const HEADER: &str = "Postrider-Ready-Batch";
/// The maximum number of jobs in a batch. All of them are redelivered if their worker dies.
pub(crate) const MAX_JOBS: usize = 64;
/// The size limit of a batch. A single job may exceed it.
const MAX_BYTES: usize = 512 << 10;
/// How long requeuing a job may take. If it fails, the whole batch is redelivered.
const REQUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// A ready job to publish.
#[derive(Debug, Clone)]
pub(crate) struct ReadyJob {
    pub(crate) id: JobId,
    /// The message to publish if the job is not batched. Jobs for one domain have the same subject.
    pub(crate) entry: Entry,
    pub(crate) batching: Batching,
}

impl Item for ReadyJob {
    fn bytes(&self) -> usize {
        self.entry.payload.len()
    }
}

/// Decodes the jobs of a ready batch, in order. `None` if the message is not a valid ready batch.
pub(crate) fn jobs(headers: Option<&HeaderMap>, payload: &Bytes) -> Option<Vec<(JobId, Bytes)>> {
    headers?.get(HEADER)?;
    scheduled_batch::decode(payload.clone()).ok()
}

impl Publisher {
    /// Stores jobs of one stream. Returns the result for each job, in order.
    pub(crate) async fn store_ready_jobs(
        &self,
        lane: &Lane,
        class: Class,
        jobs: Vec<ReadyJob>,
    ) -> Vec<Committed> {
        let batches = group_by_domain(&jobs);
        if let Some(average) = self.jobs_per_message.get(&lane.stream(class, Stage::Ready)) {
            batches.iter().for_each(|positions| average.record(positions.len()));
        }
        let messages: Vec<Entry> = batches.iter().map(|positions| pack(&jobs, positions)).collect();
        // A few messages are published separately and concurrently.
        let chunk_size = match messages.len() {
            few if few < commit::MIN_BATCH => 1,
            many => many,
        };
        let storing = messages.chunks(chunk_size).map(|batch| self.store_batch(batch));
        let stored = join_all(storing).await.into_iter().flatten();
        let mut outcomes = vec![Committed::Unknown; jobs.len()];
        for (positions, outcome) in batches.iter().zip(stored) {
            positions.iter().for_each(|position| outcomes[*position] = outcome);
        }
        outcomes
    }

    /// Stores `batch` atomically. After an error, a part of it may be stored. Then each message is
    /// published again separately, and the stream deduplicates it.
    async fn store_batch(&self, batch: &[Entry]) -> Vec<Committed> {
        let Err(error) = commit::store_all(&self.jetstream, batch).await else {
            return vec![Committed::Stored; batch.len()];
        };
        tracing::debug!(%error, messages = batch.len(), "batch not stored, publishing each message again");
        let publishing = batch.iter().map(async |message| {
            match self.publish(message.clone()).await {
                Ok(_) => Committed::Stored,
                // A single job may fit although the batch does not. If not, it gets its own error.
                Err(again) if !error.is_transient() && !again.is_transient() => {
                    Committed::RetryAlone
                }
                Err(_) => Committed::Unknown,
            }
        });
        join_all(publishing).await
    }
}

/// Groups jobs into messages, in order, and returns their positions in `jobs`. Jobs for the same
/// domain share a message if they allow batching.
fn group_by_domain(jobs: &[ReadyJob]) -> Vec<Vec<usize>> {
    let mut messages: Vec<Vec<usize>> = Vec::new();
    // For each domain: the position and size of the message that is being filled.
    let mut last: HashMap<&str, (usize, usize)> = HashMap::new();
    for (position, job) in jobs.iter().enumerate() {
        let shares = job.batching == Batching::Allowed;
        let has_room = |message: usize, bytes: usize| {
            messages[message].len() < MAX_JOBS && bytes + job.bytes() <= MAX_BYTES
        };
        match last.get_mut(&*job.entry.subject) {
            Some((message, bytes)) if shares && has_room(*message, *bytes) => {
                *bytes += job.bytes();
                messages[*message].push(position);
            }
            Some(_) | None => {
                if shares {
                    last.insert(&job.entry.subject, (messages.len(), job.bytes()));
                }
                messages.push(vec![position]);
            }
        }
    }
    messages
}

/// The message of the jobs at `positions`.
fn pack(jobs: &[ReadyJob], positions: &[usize]) -> Entry {
    if let [only] = positions {
        return jobs[*only].entry.clone();
    }
    let packed = positions.iter().map(|position| &jobs[*position]);
    let subject = packed.clone().next().map(|job| job.entry.subject.clone());
    let (payload, _) = scheduled_batch::encode(packed.map(|job| (job.id, &job.entry.payload)));
    let id = JobId::fresh().to_string();
    let mut batch = Entry::once(subject.unwrap_or_default(), &id, payload);
    batch.headers.insert(HEADER, positions.len().to_string());
    batch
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
        stored.unwrap_or(Err(QueueError::NotKnown)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(to: &str, bytes: usize) -> ReadyJob {
        let id = JobId::fresh();
        ReadyJob {
            id,
            entry: Entry::once(to.to_owned(), &id.to_string(), vec![b'x'; bytes].into()),
            batching: Batching::Allowed,
        }
    }

    #[test]
    fn jobs_to_the_same_domain_share_a_message() {
        let mut jobs = ["a", "b", "a", "a", "b", "c"].map(|to| job(to, 10));
        assert_eq!(group_by_domain(&jobs), [vec![0, 2, 3], vec![1, 4], vec![5]]);
        jobs[2].batching = Batching::Single;
        assert_eq!(group_by_domain(&jobs), [vec![0, 3], vec![1, 4], vec![2], vec![5]]);
    }

    #[test]
    fn a_message_is_bounded_by_jobs_and_bytes() {
        let sizes = |bytes: &[usize]| {
            let jobs: Vec<ReadyJob> = bytes.iter().map(|bytes| job("a", *bytes)).collect();
            group_by_domain(&jobs).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[10; 150]), [64, 64, 22]);
        assert_eq!(sizes(&[200 << 10; 5]), [2, 2, 1]);
        assert_eq!(sizes(&[600 << 10, 1, 600 << 10]), [1, 1, 1]);
    }
}
