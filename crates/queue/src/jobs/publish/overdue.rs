//! Finds schedules that are due but have not fired, and republishes them. A single nats-server that
//! had no room for a due job does not try again before a restart (2.15.1). If streams have
//! replicas, the leader hands over to another server, which does.

use std::time::Duration;

use async_nats::HeaderValue;
use async_nats::header::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_SCHEDULE_TARGET};
use async_nats::jetstream::message::StreamMessage;
use futures_util::future::try_join_all;
use model::{Class, Clock as _, SystemClock, Timestamp};

use super::scheduled_batch;
use super::schedules::schedule_headers;
use super::tickets::{Tickets, WAITLIST};
use super::timers::{SMALL_STREAM_BYTES, Timer, calendar_time, server_time};
use crate::jobs::recall::due_message;
use crate::lanes::lane::SCHEDULED;
use crate::nats::browse::{PageSize, browse};
use crate::nats::commit::{self, Entry};
use crate::{Lane, Publisher, QueueError, Stage};

/// How late nats-server may fire a schedule before it counts as overdue.
const GRACE: Duration = Duration::from_secs(10);
/// The same for a schedule in the calendar. Workers may need long for a large campaign.
const CALENDAR_GRACE: Duration = Duration::from_secs(3600);
/// nats-server times a republished schedule that is due within this time, even in a large stream. A search finds only so
/// many before that time has come.
const SOON: Duration = Duration::from_secs(10);
/// How many schedules are republished at once.
const CONCURRENCY: usize = 16;
const PAGE_SIZE: PageSize = PageSize { messages: 200, bytes: 1 << 20 };
/// The size of [`Extent::Beginning`]. Processes learn a little late that a stream is no longer small.
const BEGINNING_BYTES: u64 = SMALL_STREAM_BYTES * 3 / 2;

/// How much of each stream a search reads, with the bodies in its jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The oldest messages. A schedule that was given to nats-server's timer in a small stream is among them.
    Beginning,
    /// All messages.
    Whole,
}

impl Publisher {
    /// Republishes the overdue schedules within `extent`, so that they fire, and returns their number.
    pub async fn republish_overdue(&self, extent: Extent) -> Result<usize, QueueError> {
        let mut republished = 0;
        for lane in self.lanes.lanes() {
            if lane.stages().contains(&Stage::Deferred) {
                for class in Class::ALL {
                    republished += self.republish_overdue_in(lane, class, extent).await?;
                }
            }
        }
        Ok(republished)
    }

    async fn republish_overdue_in(
        &self,
        lane: &Lane,
        class: Class,
        extent: Extent,
    ) -> Result<usize, QueueError> {
        let name = lane.stream(class, Stage::Deferred);
        let now = SystemClock.now();
        let stream = self.jetstream.get_stream(&name).await.map_err(QueueError::from_request)?;
        let last = stream.cached_info().state.last_sequence;
        let mut next = Some(1);
        let mut read_bytes = 0;
        let mut republished = 0;
        while let Some(from) = next.filter(|from| *from <= last) {
            // With a filter, nats-server would match all later subjects for each page.
            let (mut page, rest) = browse(&self.jetstream, &name, ">", from, PAGE_SIZE).await?;
            read_bytes += page.iter().map(|message| message.payload.len() as u64).sum::<u64>();
            next = rest.filter(|_| extent == Extent::Whole || read_bytes < BEGINNING_BYTES);
            page.retain(|it| it.subject.starts_with(SCHEDULED) && is_overdue(it, now));
            for chunk in page.chunks(CONCURRENCY) {
                let each = chunk.iter().map(|overdue| self.revive(lane, class, overdue, now));
                republished += try_join_all(each).await?.iter().sum::<usize>();
            }
        }
        Ok(republished)
    }

    /// Makes an `overdue` schedule due. One that is refused for good does not end the search.
    async fn revive(
        &self,
        lane: &Lane,
        class: Class,
        overdue: &StreamMessage,
        now: Timestamp,
    ) -> Result<usize, QueueError> {
        match self.republish(lane, class, overdue.clone(), now).await {
            Err(error) if !error.is_transient() => {
                tracing::warn!(subject = %overdue.subject, %error, "overdue schedule not republished, its mail stays in the queue");
                Ok(0)
            }
            stored => stored,
        }
    }

    /// Makes a schedule due at `at`. Returns 1, or 0 if the schedule has fired or changed in the meantime.
    pub(crate) async fn republish(
        &self,
        lane: &Lane,
        class: Class,
        schedule: StreamMessage,
        at: Timestamp,
    ) -> Result<usize, QueueError> {
        // If the time has come, no timer is needed. So a long search cannot outrun that of nats-server.
        let due = (at <= SystemClock.now()).then(|| due_message(schedule.clone())).flatten();
        let entries = match due {
            Some(due) => vec![due],
            None => self.rescheduled(lane, class, schedule, at).await,
        };
        match commit::store_all(&self.jetstream, &entries).await {
            Ok(()) => Ok(1),
            Err(QueueError::Superseded) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// The messages that give `schedule` the time `at`. They must be stored atomically.
    async fn rescheduled(
        &self,
        lane: &Lane,
        class: Class,
        schedule: StreamMessage,
        at: Timestamp,
    ) -> Vec<Entry> {
        let Some(mut replacement) = replacement(schedule, at) else {
            return Vec::new();
        };
        let timer = if at > SystemClock.now() + SOON {
            self.timer(lane, class, replacement.payload.len()).await
        } else {
            Timer::Server
        };
        let mut tickets = Tickets::new(lane, class, timer);
        // The calendar does not need the number of jobs.
        tickets.list(None, &mut replacement, 1);
        tickets.around(vec![replacement])
    }
}

/// The message that gives `schedule` the time `at`, unless it changes first.
fn replacement(schedule: StreamMessage, at: Timestamp) -> Option<Entry> {
    let target = schedule.headers.get(NATS_SCHEDULE_TARGET)?;
    let mut headers = schedule_headers(at, target.as_str().to_owned());
    for name in [scheduled_batch::HEADER, WAITLIST] {
        if let Some(value) = schedule.headers.get(name) {
            headers.insert(name, value.clone());
        }
    }
    headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(schedule.sequence));
    Some(Entry { subject: schedule.subject.to_string(), headers, payload: schedule.payload })
}

fn is_overdue(schedule: &StreamMessage, now: Timestamp) -> bool {
    match calendar_time(&schedule.headers) {
        Some(time) => time <= now - CALENDAR_GRACE,
        None => server_time(&schedule.headers).is_some_and(|time| time <= now - GRACE),
    }
}
