//! Looks up a waiting job by its id, or through its tenant's tickets if it is in a batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{JobId, Tenant};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::message::{WaitingMessage, id_in};
use super::ticket::TicketEntry;
use crate::{JobRef, Publisher, QueueError, Waitlist, Waitlists};

/// How old an index may be for [`Publisher::find_waiting`]. Older ones are dropped.
const MAX_INDEX_AGE: Duration = Duration::from_secs(3);

/// A job that waits.
#[derive(Debug)]
pub struct WaitingJob {
    /// The job, as it is stored.
    pub payload: Bytes,
    /// The waitlist that the job is on, which has the cause and the deadline of its wait.
    pub waitlist: Waitlist,
}

/// The cached ticket indexes of one stream, by tenant. An index is locked while it is being built.
#[derive(Debug, Default)]
pub(crate) struct TicketIndexes(Mutex<HashMap<Tenant, Arc<tokio::sync::Mutex<Option<Index>>>>>);

/// Maps a tenant's waiting jobs to their batches. Built from the tickets. There may be a million
/// jobs, at 32 bytes each.
#[derive(Debug)]
struct Index {
    began_at: Instant,
    finished_at: Instant,
    /// Sorted pairs of job id and batch id.
    jobs: Vec<(JobId, JobId)>,
}

impl Publisher {
    /// Finds a waiting job, for display only. One that has just begun to wait in a batch may be missed.
    pub async fn find_waiting(&self, job: JobRef<'_>) -> Result<Option<WaitingJob>, QueueError> {
        let now = Instant::now();
        let found = self.find(job, now.checked_sub(MAX_INDEX_AGE).unwrap_or(now)).await?;
        Ok(found.and_then(|(_, WaitingMessage { jobs, waitlist, .. })| {
            let (_, payload) = jobs.into_iter().find(|(id, _)| *id == job.id)?;
            Some(WaitingJob { payload, waitlist })
        }))
    }

    /// Ends the wait of a job that was waiting at `since`. Use the same `since` for many jobs, so that the tickets are
    /// read only once.
    pub async fn wake(&self, job: JobRef<'_>, since: Instant) -> Result<(), QueueError> {
        let Some((waitlists, message)) = self.find(job, since).await? else {
            return Ok(());
        };
        let own =
            TicketEntry::new(&message.subject, message.jobs.iter().filter(|(id, _)| *id == job.id));
        waitlists.wake(&message.waitlist.tenant, vec![own]).await
    }

    /// Removes a waiting job that has its own message. A job in a batch stays, and is skipped later
    /// because of its completion record.
    pub async fn remove_waiting(&self, job: JobRef<'_>) -> Result<(), QueueError> {
        let lane = self.lanes.lane(job.to, job.id);
        let stream = self.waitlists(lane, job.class).stream().await?;
        let purged = stream.purge().filter(lane.waiting_subject(job.class, job.to, job.id)).await;
        purged.map(drop).map_err(QueueError::from_request)
    }

    async fn find(
        &self,
        job: JobRef<'_>,
        since: Instant,
    ) -> Result<Option<(Waitlists, WaitingMessage)>, QueueError> {
        for lane in self.lanes.candidate_lanes(job.to, job.id) {
            let waitlists = self.waitlists(lane, job.class);
            if let Some(message) = waitlists.find(job, since).await? {
                return Ok(Some((waitlists, message)));
            }
        }
        Ok(None)
    }
}

impl Waitlists {
    async fn find(
        &self,
        job: JobRef<'_>,
        since: Instant,
    ) -> Result<Option<WaitingMessage>, QueueError> {
        let subject = |id| self.lane.waiting_subject(self.class, job.to, id);
        if let Some(own) = self.load_from_leader(&subject(job.id)).await? {
            return Ok(Some(own));
        }
        for batch in self.batches_of(job, since).await? {
            let message = self.load_from_leader(&subject(batch)).await?;
            if let Some(message) = message.filter(|it| it.jobs.iter().any(|(id, _)| *id == job.id))
            {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// The batches that contain or contained the job, according to an index built at `since` or
    /// later.
    async fn batches_of(&self, job: JobRef<'_>, since: Instant) -> Result<Vec<JobId>, QueueError> {
        let cached = self.publisher.streams(self.lane, self.class).indexes.of(job.tenant);
        let mut cached = cached.lock().await;
        // An old index is freed before the new one is read.
        let index = match cached.take().filter(|index| index.began_at >= since) {
            Some(index) => cached.insert(index),
            None => cached.insert(self.read_index(job.tenant).await?),
        };
        let from = &index.jobs[index.jobs.partition_point(|(id, _)| *id < job.id)..];
        Ok(from.iter().take_while(|(id, _)| *id == job.id).map(|(_, batch)| *batch).collect())
    }

    async fn read_index(&self, tenant: &Tenant) -> Result<Index, QueueError> {
        let began_at = Instant::now();
        let mut jobs = Vec::new();
        let mut tickets = std::pin::pin!(self.tickets_of(tenant.as_str()));
        while let Some((_, ticket)) = tickets.try_next().await? {
            for listed in ticket {
                let batch = id_in(&listed.subject).filter(|id| listed.jobs != [*id]);
                jobs.extend(listed.jobs.iter().filter_map(|job| Some((*job, batch?))));
            }
        }
        jobs.sort_unstable();
        Ok(Index { began_at, finished_at: Instant::now(), jobs })
    }
}

impl TicketIndexes {
    /// The cache entry for the index of `tenant`. Evicts the expired indexes of other tenants.
    fn of(&self, tenant: &Tenant) -> Arc<tokio::sync::Mutex<Option<Index>>> {
        let is_recent = |index: &Index| index.finished_at.elapsed() < MAX_INDEX_AGE;
        let mut indexes = self.0.lock();
        indexes.retain(|owner, index| {
            owner == tenant || index.try_lock().map_or(true, |index| index.iter().any(is_recent))
        });
        Arc::clone(indexes.entry(tenant.clone()).or_default())
    }
}
