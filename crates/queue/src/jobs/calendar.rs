//! Makes the schedules in a stream's calendar due, a few at a time (ADR 74).
//!
//! nats-server loads all schedules that are due into memory at once. So it times only those of a small stream. In a
//! large one, a ticket lists each schedule under the slot of its time, and the worker that owns the lane recalls it.
//!
//! Invariant: a ticket is removed only after its schedules have left, or have got another time.

use std::time::Duration;

use async_nats::jetstream::stream::Stream;
use futures_util::{StreamExt as _, stream};
use model::{Class, Clock as _, SystemClock, Timestamp};

use super::publish::schedules::last;
use super::publish::tickets;
use super::publish::timers::{SLOT, calendar_time};
use super::recall::due_message;
use crate::nats::browse::{PageSize, read_page};
use crate::nats::listing::Listing;
use crate::{Lane, Publisher, QueueError, Stage};

/// The tickets of one slot that are worked off before the other due slots have their turn.
const PAGE_SIZE: PageSize = PageSize { messages: 256, bytes: 32 << 10 };
/// How many schedules are made due at once.
const CONCURRENCY: usize = 32;
/// The delay before a schedule that has just changed is read again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const TRIES: usize = 100;

/// The calendar of one deferred stream.
#[derive(Debug)]
pub struct Calendar {
    publisher: Publisher,
    lane: Lane,
    class: Class,
    /// The stream's last sequence at the previous turn.
    listed_to: u64,
}

impl Publisher {
    /// The calendar of `lane` and `class`. Sends no request yet.
    pub fn calendar(&self, lane: &Lane, class: Class) -> Calendar {
        Calendar { publisher: self.clone(), lane: lane.clone(), class, listed_to: 0 }
    }
}

impl Calendar {
    /// Makes schedules due at their time, forever. Any number of workers may run this.
    pub async fn keep(mut self) {
        loop {
            let is_busy = self.turn().await.unwrap_or_else(|error| {
                tracing::info!(lane = %self.lane, %error, "scheduled mail not made due, trying again");
                false
            });
            if !is_busy {
                tokio::time::sleep(until_next_slot(SystemClock.now())).await;
            }
        }
    }

    /// Works off one page of each slot that is due. Returns whether there was any.
    async fn turn(&mut self) -> Result<bool, QueueError> {
        let name = self.lane.stream(self.class, Stage::Deferred);
        let slots = self.lane.slots(self.class);
        let listing = Listing::of(&self.publisher.jetstream, &name, &slots).await?;
        let listed_before = std::mem::replace(&mut self.listed_to, listing.last_seq);
        if listing.subjects.is_empty() {
            return Ok(false);
        }
        let stream = self.publisher.deferred_stream(&self.lane, self.class).await?;
        // The search for any schedule takes long if there are many, so the numbers decide first.
        let has_only_tickets = listing.messages <= listing.subjects.values().sum();
        if has_only_tickets && last(&stream, &self.lane.schedules(self.class)).await?.is_none() {
            // All schedules have left early. A newer ticket may precede its schedules.
            purge(&stream, &slots, listed_before).await?;
            return Ok(false);
        }
        let now = SystemClock.now();
        let mut due =
            Vec::from_iter(listing.subjects.into_keys().filter(|slot| has_begun(slot, now)));
        due.sort();
        let mut is_busy = Ok(false);
        for slot in &due {
            let page = self.work_off_page(&stream, &name, slot).await;
            is_busy = is_busy.and_then(|is_busy| Ok(page? || is_busy));
        }
        is_busy
    }

    /// Makes the schedules on the first tickets of `slot` due, and removes these tickets. Returns whether it had any.
    async fn work_off_page(
        &self,
        stream: &Stream<()>,
        name: &str,
        slot: &str,
    ) -> Result<bool, QueueError> {
        let (page, _) = read_page(&self.publisher.jetstream, name, slot, 1, PAGE_SIZE).await?;
        let Some(read_to) = page.last().map(|ticket| ticket.sequence) else {
            return Ok(false);
        };
        let listed =
            Vec::from_iter(page.iter().flat_map(|ticket| tickets::decode(&ticket.payload)));
        let moving = stream::iter(listed).map(|one| self.make_due(stream, one.subject, one.at));
        let moved: Vec<_> = moving.buffer_unordered(CONCURRENCY).collect().await;
        moved.into_iter().collect::<Result<(), _>>()?;
        purge(stream, slot, read_to).await?;
        Ok(true)
    }

    /// Makes the schedule on `subject` due, unless it has left or has got a later time than `listed_for`.
    async fn make_due(
        &self,
        stream: &Stream<()>,
        subject: String,
        listed_for: Timestamp,
    ) -> Result<(), QueueError> {
        for _ in 0..TRIES {
            let schedule = last(stream, &subject).await?.filter(|schedule| {
                let time = calendar_time(&schedule.headers);
                time.is_some_and(|time| time.as_second() <= listed_for.as_second())
            });
            let Some(due) = schedule.and_then(due_message) else {
                return Ok(());
            };
            match self.publisher.publish_once(due).await {
                // Another worker has been faster, or one of its jobs was cancelled and the others still wait.
                Err(QueueError::Superseded) => tokio::time::sleep(RETRY_DELAY).await,
                stored => return stored.map(drop),
            }
        }
        // One schedule must not hold up its slot.
        tracing::warn!(subject, "schedule not made due, leaving it to the search for overdue ones");
        Ok(())
    }
}

/// Removes the tickets that match `filter`, up to and including the sequence `last`.
async fn purge(stream: &Stream<()>, filter: &str, last: u64) -> Result<(), QueueError> {
    let purged = stream.purge().filter(filter).sequence(last + 1).await;
    purged.map(drop).map_err(QueueError::from_request)
}

/// Whether the slot with this subject has begun.
fn has_begun(slot: &str, now: Timestamp) -> bool {
    let second = slot.rsplit('.').next().and_then(|second| second.parse::<i64>().ok());
    second.is_some_and(|second| second <= now.as_second())
}

fn until_next_slot(now: Timestamp) -> Duration {
    let passed = now.as_millisecond().rem_euclid(SLOT.as_millis() as i64);
    SLOT.saturating_sub(Duration::from_millis(passed.unsigned_abs()))
}
