//! Recalls postponed jobs: makes the next schedules of a waitlist due now (ADR 73).
//!
//! Invariant: a recall never removes a job. One write stores the due message and makes nats-server remove the schedule,
//! as if it had fired. The write is refused if the schedule has changed, so any number of workers may recall at once.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_nats::header::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_SCHEDULE_TARGET};
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::stream::Stream;
use async_nats::{HeaderMap, HeaderValue};
use futures_util::future::join_all;
use model::{Class, Clock as _, SystemClock};

use super::publish::scheduled_batch;
use super::publish::schedules::last;
use super::publish::tickets::{self, Listed, RECALLED, WAITLIST};
use super::publish::timers::server_time;
use super::pull::consumer;
use crate::nats::browse::{PageSize, read_page};
use crate::nats::commit::Entry;
use crate::nats::listing::Listing;
use crate::{Lane, Publisher, QueueError, Stage, Waitlist};

/// The tickets that a reader has in memory.
const PAGE_SIZE: PageSize = PageSize { messages: 64, bytes: 16 << 10 };
/// The most schedules that one recall moves.
const MAX_SCHEDULES: usize = 64;
/// A schedule that fires within this time is left alone. If it fired during its recall, its jobs would come twice.
const ABOUT_TO_FIRE: Duration = Duration::from_secs(2);

/// The headers that end a schedule with the message that has them (ADR-51 of NATS).
const SCHEDULER: &str = "Nats-Scheduler";
const SCHEDULE_NEXT: &str = "Nats-Schedule-Next";
/// The subject whose last sequence is expected, if it is not that of the message.
const EXPECTED_SUBJECT: &str = "Nats-Expected-Last-Subject-Sequence-Subject";

/// Where a pulled job was recalled from.
#[derive(Debug, Clone)]
pub struct Recall {
    /// The name of the stream.
    pub stream: Arc<str>,
    /// The waitlist in that stream.
    pub waitlist: Waitlist,
}

/// The waitlists of one deferred stream.
#[derive(Debug)]
pub struct Waitlists {
    publisher: Publisher,
    lane: Lane,
    class: Class,
    stream: Arc<str>,
}

/// A position in a waitlist. Dropping it loses nothing: the next one skips what was recalled.
#[derive(Debug)]
pub struct WaitlistReader {
    waitlist: Waitlist,
    /// The schedules on the tickets that were read, without those that were recalled.
    listed: VecDeque<Listed>,
    /// The sequence of the last of these tickets, until they are removed.
    read_to: Option<u64>,
    /// Whether more tickets followed them.
    has_more: bool,
}

/// The result of a recall.
#[derive(Debug, Default)]
pub struct Recalled {
    /// The number of jobs that are due now.
    pub jobs: usize,
    /// The sequence of the last of their messages.
    pub sequence: u64,
    /// Whether the waitlist has come to its end.
    pub is_finished: bool,
}

impl WaitlistReader {
    /// A position at the start of `waitlist`.
    pub fn new(waitlist: Waitlist) -> Self {
        Self { waitlist, listed: VecDeque::new(), read_to: None, has_more: false }
    }

    /// Whether more than about this many `jobs` were left at the last recall.
    pub fn is_longer_than(&self, jobs: usize) -> bool {
        self.has_more || self.listed.iter().map(|listed| listed.jobs).sum::<usize>() > jobs
    }

    /// Whether its next schedule has fired by itself. A recall of no jobs removes such tickets, which would otherwise
    /// pile up during a long outage.
    pub fn is_stale(&self) -> bool {
        self.listed.front().is_some_and(|next| next.at <= SystemClock.now())
    }

    /// Takes the next schedules: the fewest that have this many `jobs`.
    fn take(&mut self, jobs: usize) -> Vec<Listed> {
        let now = SystemClock.now();
        self.listed.retain(|listed| listed.at > now);
        let mut taken = 0;
        let next = self.listed.iter().take(MAX_SCHEDULES).take_while(|listed| {
            let is_needed = taken < jobs;
            taken += listed.jobs;
            is_needed
        });
        let count = next.count();
        self.listed.drain(..count).collect()
    }
}

impl Publisher {
    /// The waitlists of `lane` and `class`. Sends no request yet.
    pub fn waitlists(&self, lane: &Lane, class: Class) -> Waitlists {
        let stream = lane.stream(class, Stage::Deferred).into();
        Waitlists { publisher: self.clone(), lane: lane.clone(), class, stream }
    }
}

impl Waitlists {
    /// The name of the stream.
    pub fn stream(&self) -> &Arc<str> {
        &self.stream
    }

    /// The waitlists that have tickets, each with their number.
    pub async fn list(&self) -> Result<Vec<(Waitlist, u64)>, QueueError> {
        let tickets = self.lane.tickets(self.class);
        let listing = Listing::of(&self.publisher.jetstream, &self.stream, &tickets).await?;
        let subjects = listing.subjects.into_iter();
        Ok(subjects.filter_map(|(name, count)| Some((Waitlist::parse(&name)?, count))).collect())
    }

    /// The highest sequence that any worker has pulled.
    pub async fn pulled(&self) -> Result<u64, QueueError> {
        Ok(consumer::progress(&self.publisher.jetstream, &self.stream).await?.0)
    }

    /// Makes about this many `jobs` due. Jobs that share a schedule come together, so they can be more. They are fewer
    /// if some have left the waitlist. After an error, the next call tries the same schedules again.
    pub async fn recall(
        &self,
        reader: &mut WaitlistReader,
        jobs: usize,
    ) -> Result<Recalled, QueueError> {
        let stream = self.publisher.deferred_stream(&self.lane, self.class).await?;
        if reader.listed.is_empty() {
            self.turn_page(&stream, reader).await?;
        }
        if reader.read_to.is_none() {
            return Ok(Recalled { is_finished: true, ..Recalled::default() });
        }
        let mut recalled = Recalled::default();
        let next = reader.take(jobs);
        let waitlist = reader.waitlist;
        let moved = join_all(next.iter().map(|one| self.make_due(&stream, waitlist, one))).await;
        let mut failure = None;
        for (listed, moved) in next.into_iter().zip(moved).rev() {
            match moved {
                Ok(Some(sequence)) => {
                    recalled.jobs += listed.jobs;
                    recalled.sequence = recalled.sequence.max(sequence);
                }
                Ok(None) => {}
                Err(error) => {
                    reader.listed.push_front(listed);
                    failure = Some(error);
                }
            }
        }
        if reader.listed.is_empty() {
            // Now, and not when more jobs are needed: a waitlist without jobs must leave nothing in the stream.
            match self.turn_page(&stream, reader).await {
                Ok(()) => recalled.is_finished = reader.read_to.is_none(),
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| recalled.jobs == 0).map_or(Ok(recalled), Err)
    }

    /// Removes the tickets that were read, and reads the next ones.
    async fn turn_page(
        &self,
        stream: &Stream<()>,
        reader: &mut WaitlistReader,
    ) -> Result<(), QueueError> {
        let subject = self.lane.ticket_subject(self.class, reader.waitlist);
        if let Some(sequence) = reader.read_to {
            let purged = stream.purge().filter(&subject).sequence(sequence + 1).await;
            purged.map_err(QueueError::from_request)?;
            reader.read_to = None;
        }
        let jetstream = &self.publisher.jetstream;
        let (page, rest) = read_page(jetstream, &self.stream, &subject, 1, PAGE_SIZE).await?;
        reader.listed = page.iter().flat_map(|ticket| tickets::decode(&ticket.payload)).collect();
        reader.read_to = page.last().map(|ticket| ticket.sequence);
        reader.has_more = rest > 0;
        Ok(())
    }

    /// Returns the sequence of the due message. `None` if the schedule is no longer on the waitlist.
    async fn make_due(
        &self,
        stream: &Stream<()>,
        waitlist: Waitlist,
        listed: &Listed,
    ) -> Result<Option<u64>, QueueError> {
        let schedule = last(stream, &listed.subject).await?;
        let Some(due) = schedule.and_then(|schedule| recalled_message(schedule, waitlist)) else {
            return Ok(None);
        };
        match self.publisher.publish_once(due).await {
            Ok(stored) => Ok(Some(stored.sequence)),
            // Another worker may have recalled it. Or one of its jobs was cancelled, and the others still wait.
            Err(QueueError::Superseded) => match last(stream, &listed.subject).await? {
                Some(_) => Err(QueueError::Superseded),
                None => Ok(None),
            },
            Err(error) => Err(error),
        }
    }
}

/// The message that replaces `schedule`. `None` if it is not on `waitlist`: a job that was attempted since the ticket was
/// written waits for its retry under the same subject.
fn recalled_message(schedule: StreamMessage, waitlist: Waitlist) -> Option<Entry> {
    if tickets::waitlist_in(&schedule.headers, WAITLIST)? != waitlist {
        return None;
    }
    let mut due = due_message(schedule)?;
    due.headers.insert(RECALLED, waitlist.to_string());
    Some(due)
}

/// The message that makes the jobs of `schedule` due and removes it. `None` if it is about to fire.
pub(super) fn due_message(schedule: StreamMessage) -> Option<Entry> {
    // nats-server fires schedules by real time, so use the system clock.
    let soon = SystemClock.now().checked_add(ABOUT_TO_FIRE).ok()?;
    if server_time(&schedule.headers)? <= soon {
        return None;
    }
    let mut headers = HeaderMap::new();
    if let Some(index) = schedule.headers.get(scheduled_batch::HEADER) {
        headers.insert(scheduled_batch::HEADER, index.clone());
    }
    headers.insert(SCHEDULER, schedule.subject.as_str());
    headers.insert(SCHEDULE_NEXT, "purge");
    headers.insert(EXPECTED_SUBJECT, schedule.subject.as_str());
    headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(schedule.sequence));
    let subject = schedule.headers.get(NATS_SCHEDULE_TARGET)?.as_str().to_owned();
    Some(Entry { subject, headers, payload: schedule.payload })
}
