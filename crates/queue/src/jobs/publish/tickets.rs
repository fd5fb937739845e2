//! Tickets: small messages that list the schedules of a waitlist (ADR 73) or of a slot of the calendar (ADR 74), in the
//! order in which they were stored.
//!
//! A ticket holds no job. If its schedule is gone, it is skipped. If a waitlist loses one, the schedule is due at its own
//! time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use async_nats::HeaderMap;
use model::{Class, Timestamp};

use super::timers::{Timer, due_at, move_to_calendar};
use crate::nats::commit::Entry;
use crate::{Lane, Waitlist};

/// The header of a schedule that may be recalled. Its value is the waitlist.
pub(crate) const WAITLIST: &str = "Postrider-Waitlist";
/// The header of jobs that were recalled. Its value is the waitlist.
pub(crate) const RECALLED: &str = "Postrider-Recalled";

/// One schedule on a ticket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) subject: String,
    pub(crate) jobs: usize,
    /// When it is due without a recall.
    pub(crate) at: Timestamp,
}

/// The tickets of one commit: one for each waitlist, and one for each slot.
pub(super) struct Tickets<'a> {
    lane: &'a Lane,
    class: Class,
    timer: Timer,
    /// The lines of each ticket, by its subject.
    of_waitlists: BTreeMap<String, String>,
    of_slots: BTreeMap<String, String>,
}

impl<'a> Tickets<'a> {
    pub(super) fn new(lane: &'a Lane, class: Class, timer: Timer) -> Self {
        Self { lane, class, timer, of_waitlists: BTreeMap::new(), of_slots: BTreeMap::new() }
    }

    /// Marks and lists a `schedule` of this many `jobs`, if it belongs to a `waitlist` or into the calendar.
    pub(super) fn list(&mut self, waitlist: Option<Waitlist>, schedule: &mut Entry, jobs: usize) {
        let add = |lines: &mut String, schedule: &Entry| {
            let at = due_at(&schedule.headers).unwrap_or_default().as_second();
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{jobs} {at} {}", schedule.subject);
        };
        if let Some(waitlist) = waitlist {
            schedule.headers.insert(WAITLIST, waitlist.to_string());
            let subject = self.lane.ticket_subject(self.class, waitlist);
            add(self.of_waitlists.entry(subject).or_default(), schedule);
        }
        if self.timer == Timer::Calendar
            && let Some(slot) = move_to_calendar(&mut schedule.headers)
        {
            let subject = self.lane.slot_subject(self.class, slot);
            add(self.of_slots.entry(subject).or_default(), schedule);
        }
    }

    /// The messages to store one by one. Tickets come last, so that nobody reads one before its schedules exist.
    pub(super) fn after(self, mut schedules: Vec<Entry>) -> Vec<Entry> {
        schedules.extend(entries(self.of_slots).chain(entries(self.of_waitlists)));
        schedules
    }

    /// The messages to store atomically. Only the beginning is stored if the storage fills up, so the calendar's
    /// tickets come first: a schedule must not be left without one.
    pub(super) fn around(self, schedules: Vec<Entry>) -> Vec<Entry> {
        entries(self.of_slots).chain(schedules).chain(entries(self.of_waitlists)).collect()
    }
}

fn entries(tickets: BTreeMap<String, String>) -> impl Iterator<Item = Entry> {
    let entry = |(subject, lines): (String, String)| Entry {
        subject,
        headers: HeaderMap::new(),
        payload: lines.into(),
    };
    tickets.into_iter().map(entry)
}

/// The schedules on a ticket.
pub(crate) fn decode(ticket: &[u8]) -> impl Iterator<Item = Listed> {
    str::from_utf8(ticket).unwrap_or_default().lines().filter_map(|line| {
        let mut words = line.split(' ');
        let jobs = words.next()?.parse().ok()?;
        let at = Timestamp::from_second(words.next()?.parse().ok()?).ok()?;
        Some(Listed { subject: words.next()?.to_owned(), jobs, at })
    })
}

/// The waitlist that the header `name` names.
pub(crate) fn waitlist_in(headers: &HeaderMap, name: &'static str) -> Option<Waitlist> {
    Waitlist::parse(headers.get(name)?.as_str())
}
