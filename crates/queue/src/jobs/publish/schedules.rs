//! Stores schedules, for one job or for a batch (ADR 4, ADR 18). `waiting.rs` finds schedules that exist already.

use std::time::Duration;

use async_nats::header::{
    NATS_EXPECTED_LAST_SEQUENCE, NATS_MESSAGE_ID, NATS_SCHEDULE, NATS_SCHEDULE_TARGET,
};
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::stream::{LastRawMessageErrorKind, Stream};
use async_nats::{HeaderMap, HeaderValue};
use bytes::Bytes;
use model::{Class, Clock as _, Domain, JobId, Sabotage, SystemClock, Timestamp};

use super::scheduled_batch::{self, Batching, WaitingJob};
use super::tickets::Tickets;
use crate::nats::commit::{self, Entry};
use crate::nats::group::Committed;
use crate::{Lane, Publisher, Pulled, QueueError, ScheduledBatch, Stage, Waitlist};

/// How long to check whether an unconfirmed commit was stored.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// No stream reaches this sequence.
const IMPOSSIBLE_SEQUENCE: u64 = 1 << 53;
/// The redelivery delay of a batch whose index could not be removed.
const UNPACK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// When a scheduled job becomes due.
#[derive(Debug, Clone, Copy)]
pub struct Due {
    /// At this time.
    pub at: Timestamp,
    /// Or earlier, when it is recalled from this waitlist (ADR 73).
    pub waitlist: Option<Waitlist>,
}

impl From<Timestamp> for Due {
    fn from(at: Timestamp) -> Self {
        Self { at, waitlist: None }
    }
}

impl Publisher {
    /// Schedules a job. A later schedule of the job replaces an earlier one.
    ///
    /// Carries no `Nats-Msg-Id`: JetStream would answer a repeated id as a duplicate and store nothing, and the
    /// acknowledgement of the job that follows would lose the mail.
    pub async fn schedule(
        &self,
        class: Class,
        to: &Domain,
        job: JobId,
        due: impl Into<Due>,
        payload: Bytes,
        batching: Batching,
    ) -> Result<(), QueueError> {
        let batching = if Sabotage::ScheduleWithId.is_on() { Batching::Single } else { batching };
        let lane = self.lanes.lane(to, job);
        let Due { at, waitlist } = due.into();
        let job = WaitingJob { id: job, to: to.clone(), at, payload, batching, waitlist };
        self.store_waiting(lane, class, job).await
    }

    /// Stores a job's schedule in a group commit, or separately if that fails and a retry is safe.
    async fn store_waiting(
        &self,
        lane: &Lane,
        class: Class,
        job: WaitingJob,
    ) -> Result<(), QueueError> {
        let store = |jobs| self.store_schedules(lane, class, jobs);
        let stored = match self.waiting.group(lane, class) {
            Some(group) => group.commit(job.clone(), store).await,
            None => Committed::RetryAlone,
        };
        match stored {
            Committed::Stored => Ok(()),
            Committed::Unknown if job.batching == Batching::Allowed => Err(QueueError::NotKnown),
            Committed::RetryAlone | Committed::Unknown => self.store_own(lane, class, &job).await,
        }
    }

    /// Stores the schedules of jobs of one stream together; those that are due at about the same time share one.
    async fn store_schedules(
        &self,
        lane: &Lane,
        class: Class,
        jobs: Vec<WaitingJob>,
    ) -> Vec<Committed> {
        // nats-server fires schedules by real time, so use the system clock.
        let mut batches = scheduled_batch::group_by_schedule(&jobs, SystemClock.now());
        // Put batches last. Then they end with an index, which shows whether all schedules were stored.
        batches.sort_by_key(|positions| positions.len() > 1);
        let has_batches = batches.last().is_some_and(|positions| positions.len() > 1);
        let timer = self.timer(lane, class, jobs.iter().map(|job| job.payload.len()).sum()).await;
        let mut entries = Vec::new();
        let mut tickets = Tickets::new(lane, class, timer);
        for positions in &batches {
            let jobs: Vec<_> = positions.iter().map(|position| &jobs[*position]).collect();
            let mut own = match &jobs[..] {
                [only] => vec![schedule(lane, class, only)],
                _ => batch_schedule(lane, class, &jobs),
            };
            if let (Some(job), Some(schedule)) = (jobs.first(), own.first_mut()) {
                tickets.list(job.waitlist, schedule, jobs.len());
            }
            entries.extend(own);
        }
        let index = entries.last().filter(|_| has_batches).map(|index| index.subject.clone());
        let stored = match index {
            Some(index) => self.store_batches(lane, class, &tickets.around(entries), &index).await,
            None => self.store_singles(&tickets.after(entries)).await,
        };
        vec![stored; jobs.len()]
    }

    /// Stores schedules of single jobs. A retry is safe: it replaces the schedule on the same
    /// subject.
    async fn store_singles(&self, entries: &[Entry]) -> Committed {
        let outcomes = commit::store(&self.jetstream, entries).await;
        let is_stored = |outcome: &Committed| *outcome == Committed::Stored;
        if outcomes.iter().all(is_stored) { Committed::Stored } else { Committed::RetryAlone }
    }

    /// Stores `entries`. Only tickets follow the batch index on the subject `index`.
    ///
    /// If the commit is not confirmed, checks whether this index exists.
    ///
    /// nats-server stores in order, and stops if its storage fills up. Then the index is missing,
    /// and the callers store all jobs again, including those that were stored.
    async fn store_batches(
        &self,
        lane: &Lane,
        class: Class,
        entries: &[Entry],
        index: &str,
    ) -> Committed {
        let Err(error) = commit::store_all(&self.jetstream, entries).await else {
            return Committed::Stored;
        };
        tracing::debug!(%error, "scheduled batch not committed, looking for its schedules");
        let lookup = async {
            self.write_barrier(index).await?;
            let stream = self.deferred_stream(lane, class).await?;
            last(&stream, index).await
        };
        match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(Some(_))) => {
                // The tickets may be missing. A ticket that is stored twice does no harm.
                let tickets = entries.rsplit(|entry| entry.subject == index).next();
                commit::store(&self.jetstream, tickets.unwrap_or_default()).await;
                Committed::Stored
            }
            Ok(Ok(None)) => Committed::RetryAlone,
            Ok(Err(_)) | Err(_) => {
                tracing::warn!(
                    schedules = entries.len(),
                    "nats-server did not confirm schedules, they may or may not be stored"
                );
                Committed::Unknown
            }
        }
    }

    /// Waits until nats-server has processed all earlier publishes to the stream of `subject`.
    /// Sends a message that nats-server always refuses, so it is harmless even if it arrives late.
    async fn write_barrier(&self, subject: &str) -> Result<(), QueueError> {
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SEQUENCE, HeaderValue::from(IMPOSSIBLE_SEQUENCE));
        let barrier = Entry { subject: subject.to_owned(), headers, payload: Bytes::new() };
        loop {
            match self.publish_once(barrier.clone()).await {
                Ok(_)
                | Err(QueueError::Superseded | QueueError::StorageFull(_) | QueueError::Full(_)) => {
                    return Ok(());
                }
                Err(error) if !error.is_transient() => return Err(error),
                Err(error) => tracing::debug!(%error, "write barrier not answered, trying again"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Stores a schedule on the job's own subject. A later schedule on this subject replaces it.
    async fn store_own(
        &self,
        lane: &Lane,
        class: Class,
        job: &WaitingJob,
    ) -> Result<(), QueueError> {
        let _permit = self.single_publish_permits.acquire().await;
        let timer = self.timer(lane, class, job.payload.len()).await;
        let mut schedule = schedule(lane, class, job);
        let mut tickets = Tickets::new(lane, class, timer);
        tickets.list(job.waitlist, &mut schedule, 1);
        if self.publish(schedule).await?.duplicate && !Sabotage::ScheduleWithId.is_on() {
            return Err(QueueError::ScheduleNotStored);
        }
        for ticket in tickets.after(Vec::new()) {
            self.publish(ticket).await?;
        }
        Ok(())
    }

    /// Unpacks the jobs of a due batch, each with its own lease. Returns none if another worker may have the batch.
    /// After an error, the batch is delivered again soon.
    pub async fn unpack(&self, batch: ScheduledBatch) -> Result<Vec<Pulled>, QueueError> {
        let _permit = self.unpack_permits.acquire().await;
        if !batch.message.lease.holds().await {
            return Ok(vec![]);
        }
        // Without the index, the jobs no longer count as waiting.
        match self.purge(&batch.lane, batch.class, &batch.index_subject).await {
            // The index is already gone, so a worker may have unpacked the batch before.
            Ok(0) => Ok(batch.into_redelivered()),
            Ok(_) => Ok(batch.into_jobs()),
            Err(error) => {
                batch.message.lease.give_back_after(UNPACK_RETRY_DELAY).await;
                Err(error)
            }
        }
    }

    /// Removes the messages on `subject` from a deferred stream, and returns their number.
    pub(crate) async fn purge(
        &self,
        lane: &Lane,
        class: Class,
        subject: &str,
    ) -> Result<u64, QueueError> {
        let stream = self.deferred_stream(lane, class).await?;
        let purged = stream.purge().filter(subject).await;
        Ok(purged.map_err(QueueError::from_request)?.purged)
    }

    pub(crate) async fn deferred_stream(
        &self,
        lane: &Lane,
        class: Class,
    ) -> Result<Stream<()>, QueueError> {
        let name = lane.stream(class, Stage::Deferred);
        self.jetstream.get_stream_no_info(name).await.map_err(QueueError::from_request)
    }
}

/// The schedule of one job.
fn schedule(lane: &Lane, class: Class, job: &WaitingJob) -> Entry {
    let mut headers = schedule_headers(job.at, lane.due_subject(class, &job.to));
    if Sabotage::ScheduleWithId.is_on() {
        headers.insert(NATS_MESSAGE_ID, job.id.to_string());
    }
    Entry {
        subject: lane.schedule_subject(class, &job.to, job.id),
        headers,
        payload: job.payload.clone(),
    }
}

/// The schedule and the index of a batch for one domain. It fires when its last job is due.
fn batch_schedule(lane: &Lane, class: Class, jobs: &[&WaitingJob]) -> Vec<Entry> {
    let Some(WaitingJob { to, .. }) = jobs.first() else {
        return vec![];
    };
    let id = JobId::fresh();
    let index_subject = lane.index_subject(class, to, id);
    let at = jobs.iter().map(|job| job.at).max().unwrap_or_default();
    let (payload, index) = scheduled_batch::encode(jobs.iter().map(|job| (job.id, &job.payload)));
    let mut headers = schedule_headers(at, lane.due_subject(class, to));
    headers.insert(scheduled_batch::HEADER, index_subject.as_str());
    let schedule = Entry { subject: lane.schedule_subject(class, to, id), headers, payload };
    let index = Entry { subject: index_subject, headers: HeaderMap::new(), payload: index };
    vec![schedule, index]
}

/// The headers of a schedule that publishes its payload on `due_subject` at `at`.
pub(crate) fn schedule_headers(at: Timestamp, due_subject: String) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(NATS_SCHEDULE, format!("@at {at}"));
    headers.insert(NATS_SCHEDULE_TARGET, due_subject);
    headers
}

/// The last message of a subject, if it has one.
pub(crate) async fn last(
    stream: &Stream<()>,
    subject: &str,
) -> Result<Option<StreamMessage>, QueueError> {
    match stream.get_last_raw_message_by_subject(subject).await {
        Ok(message) => Ok(Some(message)),
        Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => Ok(None),
        Err(error) => Err(QueueError::from_request(error)),
    }
}
