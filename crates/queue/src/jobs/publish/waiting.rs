//! Finds a job that waits for its time, and makes it due or removes it.
//!
//! If a provider got its own lanes, or more of them, after the job was stored, the job is still in its old lane. So
//! the search covers every lane in which the job may have been stored (ADR 3).

use std::time::Duration;

use async_nats::header::{
    NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_SCHEDULE, NATS_SCHEDULE_TARGET,
};
use async_nats::jetstream::message::StreamMessage;
use async_nats::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use model::{Class, Domain, JobId, Timestamp};
use tokio::time::Instant;

use super::scheduled_batch::{self, StoredBatch};
use super::schedules::{last, schedule_headers};
use super::tickets::WAITLIST;
use super::timers::{CALENDAR_TIME, due_at};
use crate::nats::commit::Entry;
use crate::{Lane, Publisher, QueueError, Stage};

/// The maximum age of the cached batch indexes when a pending schedule is looked up.
const MAX_INDEX_AGE: Duration = Duration::from_secs(3);

/// The schedule of a waiting job: its own, or a shared one.
#[derive(Debug)]
pub struct PendingSchedule {
    /// The job, as it is stored in the schedule.
    pub payload: Bytes,
    /// When the schedule fires.
    pub due_at: Option<Timestamp>,
    /// Whether the job is recalled as soon as it can be sent. `due_at` is then only the latest time.
    pub is_on_waitlist: bool,
}

impl PendingSchedule {
    fn new(payload: Bytes, headers: &HeaderMap) -> Self {
        Self { payload, due_at: due_at(headers), is_on_waitlist: headers.get(WAITLIST).is_some() }
    }
}

/// Whether a job waits in the lane that was searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Found,
    NotFound,
}

impl Publisher {
    /// Finds the pending schedule of a job, for display only. A schedule that has just fired may
    /// still be found, and a shared schedule that was just stored may be missed.
    pub async fn pending_schedule(
        &self,
        class: Class,
        to: &Domain,
        job: JobId,
    ) -> Result<Option<PendingSchedule>, QueueError> {
        for location in self.locations(class, to, job) {
            if let Some(pending) = location.pending().await? {
                return Ok(Some(pending));
            }
        }
        Ok(None)
    }

    /// Makes a job due at `at` if it was waiting at `since`. Does nothing if it fires in the meantime or is not
    /// waiting.
    pub async fn hasten(
        &self,
        class: Class,
        to: &Domain,
        job: JobId,
        at: Timestamp,
        since: Instant,
    ) -> Result<(), QueueError> {
        for location in self.locations(class, to, job) {
            if location.hasten(at, since).await? == Lookup::Found {
                break;
            }
        }
        Ok(())
    }

    /// Removes a job's own pending schedule, if it has one. A job in a scheduled batch stays: it
    /// finds its completion record when it is due.
    pub async fn purge_schedule(
        &self,
        class: Class,
        to: &Domain,
        job: JobId,
    ) -> Result<(), QueueError> {
        for location in self.locations(class, to, job) {
            location.purge(&location.schedule_subject(job)).await?;
        }
        Ok(())
    }

    fn locations<'a>(&'a self, class: Class, to: &'a Domain, job: JobId) -> Vec<JobLocation<'a>> {
        let lanes = self.lanes.candidate_lanes(to, job).into_iter();
        let locations = lanes.map(|lane| JobLocation { publisher: self, lane, class, to, job });
        locations.collect()
    }
}

/// A lane in which a job may wait, alone or in a batch.
struct JobLocation<'a> {
    publisher: &'a Publisher,
    lane: &'a Lane,
    class: Class,
    to: &'a Domain,
    job: JobId,
}

impl JobLocation<'_> {
    async fn pending(&self) -> Result<Option<PendingSchedule>, QueueError> {
        match self.last(&self.schedule_subject(self.job)).await? {
            Some(own) => Ok(Some(PendingSchedule::new(own.payload, &own.headers))),
            None => self.pending_in_batch().await,
        }
    }

    async fn pending_in_batch(&self) -> Result<Option<PendingSchedule>, QueueError> {
        let now = Instant::now();
        let since = now.checked_sub(MAX_INDEX_AGE).unwrap_or(now);
        let Some(batch) = self.batch(since).await? else {
            return Ok(None);
        };
        Ok(batch.payload(self.job).map(|payload| PendingSchedule::new(payload, &batch.headers)))
    }

    /// The batch that the job waits in, according to indexes read at `since` or later.
    async fn batch(&self, since: Instant) -> Result<Option<StoredBatch>, QueueError> {
        let stream = self.lane.stream(self.class, Stage::Deferred);
        let Some(index_cache) = self.publisher.index_caches.get(&stream) else {
            return Ok(None);
        };
        let jetstream = &self.publisher.jetstream;
        let indexes = self.lane.indexes(self.class);
        let found = index_cache.find(jetstream, &stream, &indexes, self.job, since).await?;
        let id = found.as_deref().and_then(|index| index.rsplit_once('.')?.1.parse().ok());
        match id {
            Some(id) => self.stored_batch(id).await,
            None => Ok(None),
        }
    }

    /// The batch with this id, if it has not fired.
    async fn stored_batch(&self, id: JobId) -> Result<Option<StoredBatch>, QueueError> {
        let Some(message) = self.last(&self.schedule_subject(id)).await? else {
            return Ok(None);
        };
        let headers = schedule_headers_of(&message);
        Ok(Some(StoredBatch {
            id,
            sequence: message.sequence,
            headers,
            jobs: scheduled_batch::decode(message.payload)?,
        }))
    }

    async fn hasten(&self, at: Timestamp, since: Instant) -> Result<Lookup, QueueError> {
        if let Some(own) = self.last(&self.schedule_subject(self.job)).await? {
            self.reschedule(at, own.sequence, own.payload).await?;
            return Ok(Lookup::Found);
        }
        let Some(batch) = self.batch(since).await? else {
            return Ok(Lookup::NotFound);
        };
        let Some(payload) = batch.payload(self.job) else {
            return Ok(Lookup::NotFound);
        };
        // If the removal fails, the job has a duplicate, which later finds how the job has ended.
        self.reschedule(at, 0, payload).await?;
        self.remove_from_batch(batch).await?;
        Ok(Lookup::Found)
    }

    /// Schedules the job for `at`, if the last sequence on its own subject is still `sequence` (0
    /// for none). Without this condition, a schedule that has just fired would get a duplicate.
    async fn reschedule(
        &self,
        at: Timestamp,
        sequence: u64,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let mut headers = schedule_headers(at, self.lane.due_subject(self.class, self.to));
        headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(sequence));
        let due = Entry { subject: self.schedule_subject(self.job), headers, payload };
        match self.publisher.publish_once(due).await {
            Ok(_) | Err(QueueError::Superseded) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Removes the job from a scheduled batch, unless the batch fires first.
    async fn remove_from_batch(&self, mut batch: StoredBatch) -> Result<(), QueueError> {
        loop {
            batch.jobs.retain(|(id, _)| *id != self.job);
            let subject = self.schedule_subject(batch.id);
            if batch.jobs.is_empty() {
                self.purge(&subject).await?;
                return self.purge(&self.index_subject(batch.id)).await;
            }
            let (payload, _) =
                scheduled_batch::encode(batch.jobs.iter().map(|(id, job)| (*id, job)));
            let mut headers = batch.headers;
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(batch.sequence));
            let rest = Entry { subject, headers, payload };
            match self.publisher.publish_once(rest).await {
                Ok(_) => return Ok(()),
                Err(QueueError::Superseded) => {}
                Err(error) => return Err(error),
            }
            // In the meantime, the batch has changed or fired.
            match self.stored_batch(batch.id).await? {
                Some(now) => batch = now,
                None => return Ok(()),
            }
        }
    }

    /// The subject of the schedule of a job, or of a batch.
    fn schedule_subject(&self, id: JobId) -> String {
        self.lane.schedule_subject(self.class, self.to, id)
    }

    /// The subject of a batch index.
    fn index_subject(&self, batch: JobId) -> String {
        self.lane.index_subject(self.class, self.to, batch)
    }

    async fn last(&self, subject: &str) -> Result<Option<StreamMessage>, QueueError> {
        let stream = self.publisher.deferred_stream(self.lane, self.class);
        last(&stream.await?, subject).await
    }

    async fn purge(&self, subject: &str) -> Result<(), QueueError> {
        let purged = self.publisher.purge(self.lane, self.class, subject);
        purged.await.map(drop)
    }
}

/// Copies the headers that define a schedule, without the conditions of its publish.
fn schedule_headers_of(message: &StreamMessage) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let own = [scheduled_batch::HEADER, WAITLIST, CALENDAR_TIME].map(HeaderName::from_static);
    for name in [NATS_SCHEDULE, NATS_SCHEDULE_TARGET].into_iter().chain(own) {
        if let Some(value) = message.headers.get(name.clone()) {
            headers.insert(name, value.clone());
        }
    }
    headers
}
