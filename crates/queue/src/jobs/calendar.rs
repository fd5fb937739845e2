//! Makes the schedules in a stream's calendar due, a few at a time (ADR 74).
//!
//! nats-server loads all schedules that are due into memory at once. So it times only those of a small stream. In a
//! large one, a ticket lists each schedule under the slot of its time, and the worker that owns the lane recalls it.
//!
//! Invariant: a ticket is removed only after its schedules have left, or have got another time.

use std::collections::BTreeSet;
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
/// Each slot of a listing delays the next listing by this much, because nats-server sorts them all.
const PAUSE_PER_SLOT: Duration = Duration::from_millis(5);
/// Between listings, a slot is read for this long after it has begun. A ticket that is stored later waits for a listing.
const LATE_TICKETS: Duration = Duration::from_secs(30);

/// The calendar of one deferred stream.
#[derive(Debug)]
pub struct Calendar {
    publisher: Publisher,
    lane: Lane,
    class: Class,
    /// The stream's last sequence at the previous listing.
    listed_to: u64,
    agenda: Agenda,
}

/// Knows which slots to read, so that a long calendar is seldom listed.
#[derive(Debug, Default)]
struct Agenda {
    /// The slots that have begun, and were not found empty since.
    open: BTreeSet<i64>,
    updated_at: Timestamp,
    list_at: Timestamp,
}

impl Publisher {
    /// The calendar of `lane` and `class`. Sends no request yet.
    pub fn calendar(&self, lane: &Lane, class: Class) -> Calendar {
        Calendar {
            publisher: self.clone(),
            lane: lane.clone(),
            class,
            listed_to: 0,
            agenda: Agenda::default(),
        }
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
        let now = SystemClock.now();
        if self.agenda.list_at <= now {
            let slots = self.list(&name).await?;
            self.agenda.set(&slots, now);
        } else {
            self.agenda.advance(now);
        }
        if self.agenda.open.is_empty() {
            return Ok(false);
        }
        let stream = self.publisher.deferred_stream(&self.lane, self.class).await?;
        let mut is_busy = Ok(false);
        for slot in self.agenda.open.clone() {
            let subject = self.lane.slot_subject(self.class, slot);
            let page = self.work_off_page(&stream, &name, &subject).await;
            if matches!(page, Ok(false)) {
                self.agenda.open.remove(&slot);
            }
            is_busy = is_busy.and_then(|is_busy| Ok(page? || is_busy));
        }
        is_busy
    }

    /// The slots that have tickets. Removes the tickets if all schedules have left early.
    async fn list(&mut self, name: &str) -> Result<Vec<i64>, QueueError> {
        let slots = self.lane.slots(self.class);
        let listing = Listing::of(&self.publisher.jetstream, name, &slots).await?;
        let listed_before = std::mem::replace(&mut self.listed_to, listing.last_seq);
        // The search for any schedule takes long if there are many, so the numbers decide first.
        if !listing.subjects.is_empty() && listing.messages <= listing.subjects.values().sum() {
            let stream = self.publisher.deferred_stream(&self.lane, self.class).await?;
            if last(&stream, &self.lane.schedules(self.class)).await?.is_none() {
                // A newer ticket may precede its schedules.
                purge(&stream, &slots, listed_before).await?;
                return Ok(Vec::new());
            }
        }
        let subjects = listing.subjects.keys();
        Ok(subjects.filter_map(|subject| subject.rsplit('.').next()?.parse().ok()).collect())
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

impl Agenda {
    /// Takes the `slots` of a listing.
    fn set(&mut self, slots: &[i64], now: Timestamp) {
        self.open = slots.iter().copied().filter(|slot| *slot <= now.as_second()).collect();
        self.updated_at = now;
        self.list_at = now + PAUSE_PER_SLOT * slots.len() as u32;
    }

    /// Opens the slots that have begun lately. They may have got tickets since the listing.
    fn advance(&mut self, now: Timestamp) {
        let since = std::mem::replace(&mut self.updated_at, now) - LATE_TICKETS;
        let seconds = since.as_second()..=now.as_second();
        self.open.extend(seconds.filter(|second| second % SLOT.as_secs() as i64 == 0));
    }
}

/// Removes the tickets that match `filter`, up to and including the sequence `last`.
async fn purge(stream: &Stream<()>, filter: &str, last: u64) -> Result<(), QueueError> {
    let purged = stream.purge().filter(filter).sequence(last + 1).await;
    purged.map(drop).map_err(QueueError::from_request)
}

fn until_next_slot(now: Timestamp) -> Duration {
    let passed = now.as_millisecond().rem_euclid(SLOT.as_millis() as i64);
    SLOT.saturating_sub(Duration::from_millis(passed.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_calendar_is_seldom_listed_and_no_slot_is_missed() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut agenda = Agenda::default();
        agenda.set(&[5, 1000, 1005], at(1002));
        assert_eq!(agenda.open, BTreeSet::from([5, 1000]));
        assert!(agenda.list_at < at(1005), "a short one is listed for each slot");

        agenda.set(&Vec::from_iter((1..=100_000).map(|slot| 1000 + 5 * slot)), at(1002));
        assert_eq!(agenda.list_at, at(1502));
        agenda.open.insert(5);
        agenda.advance(at(1100));
        assert_eq!(agenda.open, (975..=1100).step_by(5).chain([5]).collect::<BTreeSet<_>>());
    }
}
