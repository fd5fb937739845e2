//! Several waiting jobs in one schedule, which is stored, fired and removed as one message (ADR 18).
//!
//! On a single server, each of these steps costs a sync for each message. So jobs for one domain that wait until
//! about the same time share a schedule. When it fires, the worker that pulls it gets a lease for each job, as with a
//! batch of ready jobs.
//!
//! A small message next to each batch lists the ids of its jobs. With this index a single job can be found, for a
//! cancellation or for `postrider why`.

use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use model::{Class, Domain, JobId, Timestamp};
use tokio::time::Instant;

use super::ready_batch::Requeuer;
use crate::nats::browse::{PageSize, browse};
use crate::nats::group::{BatchLimits, Item};
use crate::{Lane, Pulled, QueueError, Waitlist};

/// Under load, a commit waits briefly for more jobs, because a deferral is not urgent.
pub(crate) const BATCH_LIMITS: BatchLimits =
    BatchLimits { items: 256, bytes: 1 << 20, linger: Duration::from_millis(50) };
/// The maximum number of jobs in a batch.
const MAX_JOBS: usize = 64;
/// The size limit of a batch. A single job may exceed it.
const MAX_BYTES: usize = 256 << 10;
/// How far apart the due times in a batch may be, as a fraction of the time until the first one.
/// The batch fires at the last one.
const SPREAD: f64 = 1.0 / 64.0;
const SHORTEST_SPREAD: Duration = Duration::from_millis(250);
const LONGEST_SPREAD: Duration = Duration::from_secs(2);

/// The header that marks a scheduled batch. Its value is the subject of the batch index.
pub(crate) const HEADER: &str = "Postrider-Scheduled-Batch";
/// The size of an encoded job id.
const ID_BYTES: usize = 16;
/// How many batch indexes one request reads.
const INDEX_PAGE: PageSize = PageSize { messages: 500, bytes: 8 << 20 };

/// Whether a job may share its message with others (ADR 18).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    /// No, because the same job may be stored again. The stream then deduplicates a ready job, and
    /// a schedule replaces the previous one.
    Single,
    /// Yes. Jobs that are due at about the same time then come with the last of them, two seconds late at most.
    Allowed,
}

/// A job to schedule.
#[derive(Debug, Clone)]
pub(crate) struct WaitingJob {
    pub(crate) id: JobId,
    pub(crate) to: Domain,
    pub(crate) at: Timestamp,
    pub(crate) payload: Bytes,
    pub(crate) batching: Batching,
    /// Set if it may be recalled before its time.
    pub(crate) waitlist: Option<Waitlist>,
}

impl Item for WaitingJob {
    fn bytes(&self) -> usize {
        self.payload.len()
    }
}

/// Groups jobs into batches by domain, waitlist and due time, and returns their positions in `jobs`. A job
/// that matches no other, or does not allow batching, forms a batch of one.
pub(crate) fn group_by_schedule(jobs: &[WaitingJob], now: Timestamp) -> Vec<Vec<usize>> {
    let mut positions: Vec<usize> = (0..jobs.len()).collect();
    positions.sort_by_key(|position| {
        let job = &jobs[*position];
        (job.batching == Batching::Allowed, &job.to, job.waitlist, job.at)
    });
    let mut batches: Vec<Vec<usize>> = Vec::new();
    let mut bytes = 0;
    for position in positions {
        let job = &jobs[position];
        bytes += job.payload.len();
        match batches.last_mut() {
            Some(batch)
                if jobs[batch[0]].batching == Batching::Allowed
                    && jobs[batch[0]].to == job.to
                    && jobs[batch[0]].waitlist == job.waitlist
                    && batch.len() < MAX_JOBS
                    && bytes <= MAX_BYTES
                    && between(jobs[batch[0]].at, job.at) <= spread(now, jobs[batch[0]].at) =>
            {
                batch.push(position);
            }
            Some(_) | None => {
                bytes = job.payload.len();
                batches.push(vec![position]);
            }
        }
    }
    batches
}

fn spread(now: Timestamp, at: Timestamp) -> Duration {
    between(now, at).mul_f64(SPREAD).clamp(SHORTEST_SPREAD, LONGEST_SPREAD)
}

fn between(from: Timestamp, to: Timestamp) -> Duration {
    Duration::try_from(from.duration_until(to)).unwrap_or_default()
}

/// Returns the payload of a batch and its batch index.
pub(crate) fn encode<'a>(jobs: impl Iterator<Item = (JobId, &'a Bytes)>) -> (Bytes, Bytes) {
    let mut payload = BytesMut::new();
    let mut index = BytesMut::new();
    for (id, job) in jobs {
        index.extend_from_slice(id.as_bytes());
        payload.extend_from_slice(id.as_bytes());
        payload.put_u32(u32::try_from(job.len()).unwrap_or(u32::MAX));
        payload.extend_from_slice(job);
    }
    (payload.freeze(), index.freeze())
}

/// The jobs of a batch's payload, in order.
pub(crate) fn decode(mut payload: Bytes) -> Result<Vec<(JobId, Bytes)>, QueueError> {
    let mut jobs = Vec::new();
    while payload.has_remaining() {
        let mut id = [0; ID_BYTES];
        let length = payload.try_copy_to_slice(&mut id).and_then(|()| payload.try_get_u32());
        match length.map(|length| length as usize) {
            Ok(length) if length <= payload.len() => {
                jobs.push((JobId::from_bytes(id), payload.split_to(length)));
            }
            Ok(_) | Err(_) => return Err(QueueError::from_request("a batch of jobs is truncated")),
        }
    }
    Ok(jobs)
}

/// Jobs that came due together.
#[derive(Debug)]
pub struct ScheduledBatch {
    /// The subject of the batch index.
    pub(crate) index_subject: String,
    /// The lane that the batch was pulled from.
    pub(crate) lane: Lane,
    pub(crate) class: Class,
    pub(crate) jobs: Vec<(JobId, Bytes)>,
    /// The whole batch, as it was pulled.
    pub(crate) message: Pulled,
    pub(crate) requeuer: Requeuer,
}

/// Decodes a scheduled batch: the subject of its index, and its jobs in order. `None` if the
/// message is not a valid scheduled batch.
pub(crate) fn jobs(
    headers: Option<&HeaderMap>,
    payload: &Bytes,
) -> Option<(String, Vec<(JobId, Bytes)>)> {
    let index = headers?.get(HEADER)?.as_str().to_owned();
    Some((index, decode(payload.clone()).ok()?))
}

impl ScheduledBatch {
    /// The payloads of its jobs, in order.
    pub fn jobs(&self) -> impl Iterator<Item = &Bytes> {
        self.jobs.iter().map(|(_, job)| job)
    }

    /// Returns the batch unchanged, so that another worker can get it at once.
    pub async fn release(self) {
        self.message.lease.release().await;
    }

    /// Its jobs, each with a lease of its own.
    pub(crate) fn into_jobs(self) -> Vec<Pulled> {
        self.message.share(&self.jobs, self.requeuer)
    }

    /// Like `into_jobs`, but marks the jobs as redelivered.
    pub(crate) fn into_redelivered(mut self) -> Vec<Pulled> {
        self.message.redelivered = true;
        self.into_jobs()
    }
}

/// A batch that waits for its time.
#[derive(Debug)]
pub(crate) struct StoredBatch {
    pub(crate) id: JobId,
    pub(crate) sequence: u64,
    pub(crate) headers: HeaderMap,
    pub(crate) jobs: Vec<(JobId, Bytes)>,
}

impl StoredBatch {
    /// The payload of one of its jobs.
    pub(crate) fn payload(&self, job: JobId) -> Option<Bytes> {
        let mut jobs = self.jobs.iter();
        jobs.find_map(|(id, payload)| (*id == job).then(|| payload.clone()))
    }
}

/// Caches the batch indexes of one stream.
#[derive(Debug, Default)]
pub(crate) struct IndexCache(tokio::sync::Mutex<Option<CachedIndex>>);

#[derive(Debug, Clone)]
struct CachedIndex {
    at: Instant,
    indexes: Arc<BatchIndex>,
}

/// The merged batch indexes of a stream. There may be a million jobs, at 20 bytes each.
#[derive(Debug, Default)]
pub(crate) struct BatchIndex {
    subjects: Vec<Arc<str>>,
    /// Sorted job ids, each with a position in `subjects`.
    jobs: Vec<(JobId, u32)>,
}

impl BatchIndex {
    pub(crate) fn add(&mut self, subject: &str, jobs: impl Iterator<Item = JobId>) {
        let position = self.subjects.len() as u32;
        self.subjects.push(subject.into());
        self.jobs.extend(jobs.map(|job| (job, position)));
    }

    /// The subject of the last index that contains `job`.
    fn find(&self, job: JobId) -> Option<Arc<str>> {
        let end = self.jobs.partition_point(|(id, _)| *id <= job);
        let (id, position) = self.jobs[..end].last()?;
        (*id == job).then(|| Arc::clone(&self.subjects[*position as usize]))
    }
}

impl IndexCache {
    /// The subject of the index that contains `job`. Reloads the cache if it is older than `since`.
    /// `indexes` is the subject filter for all indexes.
    pub(crate) async fn find(
        &self,
        jetstream: &jetstream::Context,
        stream: &str,
        indexes: &str,
        job: JobId,
        since: Instant,
    ) -> Result<Option<Arc<str>>, QueueError> {
        let mut last = self.0.lock().await;
        let cached = match &*last {
            Some(cached) if cached.at >= since => cached.clone(),
            Some(_) | None => {
                let at = Instant::now();
                // Free the old index first, to save memory.
                *last = None;
                let indexes = Arc::new(read_all(jetstream, stream, indexes).await?);
                last.insert(CachedIndex { at, indexes }).clone()
            }
        };
        Ok(cached.indexes.find(job))
    }
}

/// Reads all batch indexes of a stream, page by page.
async fn read_all(
    jetstream: &jetstream::Context,
    stream: &str,
    indexes: &str,
) -> Result<BatchIndex, QueueError> {
    let mut found = BatchIndex::default();
    let mut next = Some(1);
    while let Some(from) = next {
        let (read, rest) = browse(jetstream, stream, indexes, from, INDEX_PAGE).await?;
        next = rest;
        for index in read {
            let ids = index.payload.chunks_exact(ID_BYTES);
            let ids = ids.filter_map(|id| id.try_into().ok());
            found.add(&index.subject, ids.map(JobId::from_bytes));
        }
    }
    found.jobs.sort_unstable();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(due_ms: i64, bytes: usize) -> WaitingJob {
        WaitingJob {
            id: JobId::fresh(),
            to: "gmail.com".parse().unwrap(),
            at: Timestamp::from_millisecond(due_ms).unwrap(),
            payload: vec![b'x'; bytes].into(),
            batching: Batching::Allowed,
            waitlist: None,
        }
    }

    fn sizes(jobs: &[WaitingJob]) -> Vec<usize> {
        let batches = group_by_schedule(jobs, Timestamp::UNIX_EPOCH);
        batches.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_job_is_found_in_the_last_index_that_names_it() {
        let [known, moved, other] = [(); 3].map(|()| JobId::fresh());
        let mut indexes = BatchIndex::default();
        indexes.add("first", [moved, known].into_iter());
        indexes.add("second", [other, moved].into_iter());
        indexes.jobs.sort_unstable();
        assert_eq!(indexes.find(known).as_deref(), Some("first"));
        assert_eq!(indexes.find(moved).as_deref(), Some("second"));
        assert_eq!(indexes.find(JobId::fresh()), None);
    }

    #[test]
    fn jobs_that_are_due_at_about_the_same_time_share_a_batch() {
        let jobs = [job(10_240, 1), job(60_000, 1), job(10_000, 1), job(61_001, 1)];
        assert_eq!(
            group_by_schedule(&jobs, Timestamp::UNIX_EPOCH),
            [vec![2, 0], vec![1], vec![3]],
            "a quarter of a second, or a sixty-fourth of the time until then"
        );
        let mut own = job(10_000, 1);
        own.batching = Batching::Single;
        assert_eq!(sizes(&[own.clone(), job(10_000, 1), own]), [1, 1, 1]);
        let mut elsewhere = job(10_000, 1);
        elsewhere.to = "outlook.com".parse().unwrap();
        assert_eq!(sizes(&[job(10_000, 1), elsewhere, job(10_000, 1)]), [2, 1]);
        let mut postponed = job(10_000, 1);
        postponed.waitlist = Some(Waitlist::new(crate::Tag::of(&1), &"acme".parse().unwrap()));
        let mixed = [postponed.clone(), job(10_000, 1), postponed];
        assert_eq!(sizes(&mixed), [1, 2], "a recall must not bring a deferred job back");
        let day = 24 * 3600 * 1000;
        assert_eq!(sizes(&[job(day, 1), job(day + 2001, 1)]), [1, 1]);
    }

    #[test]
    fn a_batch_is_bounded_by_jobs_and_by_bytes() {
        let small: Vec<WaitingJob> = (0..130).map(|_| job(1000, 10)).collect();
        assert_eq!(sizes(&small), [64, 64, 2]);
        let large: Vec<WaitingJob> = (0..5).map(|_| job(1000, 100 << 10)).collect();
        assert_eq!(sizes(&large), [2, 2, 1]);
        assert_eq!(sizes(&[job(1000, 900 << 10), job(1000, 1)]), [1, 1]);
    }

    #[test]
    fn a_batch_survives_encoding_and_decoding() {
        let jobs = [job(1, 0), job(2, 10), job(3, 300_000)];
        let (payload, index) = encode(jobs.iter().map(|job| (job.id, &job.payload)));
        let given = jobs.iter().map(|job| (job.id, job.payload.clone()));
        assert_eq!(decode(payload.clone()).unwrap(), given.collect::<Vec<_>>());
        assert_eq!(index.len(), 48);
        assert!(decode(payload.slice(..payload.len() - 1)).is_err());
        assert!(decode(payload.slice(..17)).is_err());
    }
}
