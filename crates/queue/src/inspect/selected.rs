//! Goes through all waiting mail for an operator: finds or counts the selected mail, or makes it due.

use async_nats::jetstream::message::StreamMessage;
use bytes::Bytes;
use futures_util::future::try_join_all;
use model::{Class, Domain, JobId, Timestamp};
use tokio::time::Instant;

use crate::jobs::publish::timers::due_at;
use crate::jobs::publish::{ready_batch, scheduled_batch};
use crate::nats::browse::{PageSize, browse};
use crate::{Lane, Publisher, QueueError, Stage};

/// The limits of one read request.
pub(crate) const PAGE_SIZE: PageSize = PageSize { messages: 200, bytes: 8 << 20 };
/// How many schedules are republished concurrently.
const CONCURRENCY: usize = 16;

/// Decides from a job's bytes whether it is selected.
pub type IsSelected<'a> = &'a (dyn Fn(&Bytes) -> bool + Send + Sync);

impl Publisher {
    /// Makes the selected scheduled jobs due at `at`, unless they are due earlier. Returns the
    /// number of selected jobs, including the earlier ones.
    pub async fn hasten_selected(
        &self,
        is_selected: IsSelected<'_>,
        at: Timestamp,
    ) -> Result<u64, QueueError> {
        let mut selected = 0;
        let began = Instant::now();
        for (lane, class) in self.lanes_of(Stage::Deferred) {
            let stream = lane.stream(class, Stage::Deferred);
            let schedules = lane.schedules(class);
            // Later schedules are the scan's own, or are mail that another suspension has sent back.
            // It would count them twice, and might never end.
            let before = self.jetstream.get_stream(&stream).await;
            let before = before.map_err(QueueError::from_request)?;
            let last = before.cached_info().state.last_sequence;
            let mut next = Some(1);
            while let Some(from) = next {
                let (mut page, rest) =
                    browse(&self.jetstream, &stream, &schedules, from, PAGE_SIZE).await?;
                page.retain(|schedule| schedule.sequence <= last);
                next = rest.filter(|rest| *rest <= last);
                for chunk in page.chunks(CONCURRENCY) {
                    let hastening = chunk.iter().map(|schedule| {
                        self.hasten_schedule(lane, class, schedule, is_selected, at, began)
                    });
                    selected += try_join_all(hastening).await?.iter().sum::<u64>();
                }
            }
        }
        Ok(selected)
    }

    /// Counts the selected jobs that are ready or due, including jobs in progress.
    pub async fn count_selected(&self, is_selected: IsSelected<'_>) -> Result<u64, QueueError> {
        let streams = self.job_streams();
        self.count_in(&streams, is_selected, u64::MAX).await
    }

    /// Whether any waiting job is selected: ready, due or scheduled.
    pub async fn has_selected(&self, is_selected: IsSelected<'_>) -> Result<bool, QueueError> {
        let mut streams = self.job_streams();
        // Read the schedules last, because workers turn jobs into schedules during the scan.
        for (lane, class) in self.lanes_of(Stage::Deferred) {
            streams.push((lane.stream(class, Stage::Deferred), lane.schedules(class)));
        }
        Ok(self.count_in(&streams, is_selected, 1).await? > 0)
    }

    /// The name and subject filter of each stream with ready or due jobs.
    fn job_streams(&self) -> Vec<(String, String)> {
        let mut streams = Vec::new();
        for stage in Stage::ALL {
            for (lane, class) in self.lanes_of(stage) {
                streams.push((lane.stream(class, stage), lane.jobs(class, stage)));
            }
        }
        streams
    }

    /// Counts the selected jobs in `streams`. Reads no more pages after it has found `enough`.
    async fn count_in(
        &self,
        streams: &[(String, String)],
        is_selected: IsSelected<'_>,
        enough: u64,
    ) -> Result<u64, QueueError> {
        let mut selected = 0;
        for (stream, subjects) in streams {
            let mut next = Some(1);
            while let Some(from) = next.filter(|_| selected < enough) {
                let read = browse(&self.jetstream, stream, subjects, from, PAGE_SIZE).await?;
                next = read.1;
                let jobs = read.0.iter().flat_map(jobs_of);
                selected += jobs.filter(|(_, job)| is_selected(job)).count() as u64;
            }
        }
        Ok(selected)
    }

    fn lanes_of(&self, stage: Stage) -> Vec<(&Lane, Class)> {
        let lanes = self.lanes.lanes();
        let lanes = lanes.filter(|lane| lane.stages().contains(&stage));
        lanes.flat_map(|lane| Class::ALL.map(|class| (lane, class))).collect()
    }

    /// Makes the selected jobs of one schedule due at `at`. Other jobs of a batch keep their time.
    async fn hasten_schedule(
        &self,
        lane: &Lane,
        class: Class,
        schedule: &StreamMessage,
        is_selected: IsSelected<'_>,
        at: Timestamp,
        began: Instant,
    ) -> Result<u64, QueueError> {
        let jobs = jobs_of(schedule);
        let selected: Vec<JobId> =
            jobs.iter().filter(|(_, job)| is_selected(job)).map(|(id, _)| *id).collect();
        if selected.is_empty() || due_at(&schedule.headers).is_some_and(|due| due <= at) {
            return Ok(selected.len() as u64);
        }
        if selected.len() == jobs.len() {
            self.republish(lane, class, schedule.clone(), at).await?;
        } else if let Some(to) = domain_in(&schedule.subject) {
            for id in &selected {
                self.hasten(class, &to, *id, at, began).await?;
            }
        } else {
            tracing::debug!(%lane, subject = %schedule.subject, "schedule without a domain");
        }
        Ok(selected.len() as u64)
    }
}

/// The jobs of a NATS message: a ready batch, a scheduled batch or a single job.
pub(crate) fn jobs_of(message: &StreamMessage) -> Vec<(JobId, Bytes)> {
    let headers = Some(&message.headers);
    let payload = &message.payload;
    let batch = ready_batch::jobs(headers, payload)
        .or_else(|| scheduled_batch::jobs(headers, payload).map(|(_, jobs)| jobs));
    batch.unwrap_or_else(|| {
        // Callers need the id only for schedules, which have it in their subject.
        let id = message.subject.split('.').nth(4);
        let id = id.and_then(|id| id.parse().ok());
        let id = id.unwrap_or_else(|| JobId::from_bytes([0; 16]));
        vec![(id, payload.clone())]
    })
}

fn domain_in(subject: &str) -> Option<Domain> {
    Domain::from_token(subject.split('.').nth(3)?)
}
