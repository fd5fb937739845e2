//! Tickets: small messages that list the schedules of a waitlist, in the order in which they were stored (ADR 73).
//!
//! A ticket holds no job. If its schedule is gone, it is skipped. If it is lost, the schedule fires at its own time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use async_nats::HeaderMap;
use model::{Class, Timestamp};

use super::overdue::due_at;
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
    /// When it fires by itself.
    pub(crate) at: Timestamp,
}

/// The tickets of one commit: one for each waitlist.
#[derive(Default)]
pub(super) struct Tickets(BTreeMap<Waitlist, String>);

impl Tickets {
    /// Marks a `schedule` of this many `jobs`, and lists it, if it belongs to a `waitlist`.
    pub(super) fn list(&mut self, waitlist: Option<Waitlist>, schedule: &mut Entry, jobs: usize) {
        if let Some(waitlist) = waitlist {
            schedule.headers.insert(WAITLIST, waitlist.to_string());
            let (subject, at) =
                (&schedule.subject, due_at(&schedule.headers).unwrap_or_default().as_second());
            // Writing to a string cannot fail.
            let _ = writeln!(self.0.entry(waitlist).or_default(), "{jobs} {at} {subject}");
        }
    }

    /// The messages to store. They must follow their schedules.
    pub(super) fn into_entries(self, lane: &Lane, class: Class) -> Vec<Entry> {
        let entries = self.0.into_iter().map(|(waitlist, lines)| Entry {
            subject: lane.ticket_subject(class, waitlist),
            headers: HeaderMap::new(),
            payload: lines.into(),
        });
        entries.collect()
    }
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
