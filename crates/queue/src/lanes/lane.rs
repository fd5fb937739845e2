//! Lanes, and the names of their streams and subjects.
//!
//! A lane holds the mail for some of the recipients' domains, with a stream for every class and stage. Every subject
//! names the recipients' domain, but a domain has no consumer of its own (ADR 3). If a tenant has more mail in a lane
//! than its share, the rest goes to an overflow lane (ADR 11). A big provider can have its own lanes (ADR 3).
//!
//! Invariant: no two lanes of an installation have the same key. Hashed and overflow lanes have a letter and a
//! number. Own lanes have a name without '-', then a '-' and a number.

use std::fmt;

use model::{Class, Domain, JobId};

use crate::{LaneName, Waitlist};

/// The subject prefixes of ready jobs, schedules, batch indexes, the tickets of waitlists and of the calendar, and
/// due jobs.
const READY: &str = "q";
pub(crate) const SCHEDULED: &str = "ds";
pub(crate) const INDEX: &str = "dl";
pub(crate) const TICKET: &str = "dw";
pub(crate) const SLOT: &str = "dt";
const DUE: &str = "dr";

/// Whether a job is ready to be sent or waits for its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// In a `T` or `B` stream.
    Ready,
    /// In a `DT` or `DB` stream, as a schedule or due.
    Deferred,
}

impl Stage {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Ready, Self::Deferred];
}

/// What a lane is for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Kind {
    /// A share of the domains.
    Hashed,
    /// Ready jobs of tenants that have more waiting than their share of another lane.
    Overflow,
    /// A share of one provider's jobs. The domain identifies the provider.
    Own(Domain),
}

/// One partition of the queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lane {
    key: String,
    kind: Kind,
}

impl Lane {
    /// A lane for a share of the domains.
    pub(crate) fn hashed(number: u32) -> Self {
        Self { key: format!("h{number}"), kind: Kind::Hashed }
    }

    /// A lane for jobs that exceed their tenant's share.
    pub(crate) fn overflow(number: u32) -> Self {
        Self { key: format!("o{number}"), kind: Kind::Overflow }
    }

    /// A lane that belongs to the provider of the domain `owner`.
    pub(crate) fn own(name: &LaneName, number: u32, owner: &Domain) -> Self {
        Self { key: format!("{name}-{number}"), kind: Kind::Own(owner.clone()) }
    }

    /// Its name: "h0", "o0" for an overflow lane, "gmail-0" for a provider's own.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Whether it is an overflow lane.
    pub fn is_overflow(&self) -> bool {
        self.kind == Kind::Overflow
    }

    /// The domain that identifies the provider of an own lane. `None` for other lanes.
    pub fn owner(&self) -> Option<&Domain> {
        match &self.kind {
            Kind::Own(owner) => Some(owner),
            Kind::Hashed | Kind::Overflow => None,
        }
    }

    /// The stages for which the lane has streams. Deferred jobs never go to an overflow lane.
    pub fn stages(&self) -> &'static [Stage] {
        match self.kind {
            Kind::Hashed | Kind::Own(_) => &Stage::ALL,
            Kind::Overflow => &[Stage::Ready],
        }
    }

    /// The stream that holds this lane's jobs of `class` in `stage`: "T-h0".
    pub fn stream(&self, class: Class, stage: Stage) -> String {
        let kind = match (stage, class) {
            (Stage::Ready, Class::Transactional) => "T",
            (Stage::Ready, Class::Bulk) => "B",
            (Stage::Deferred, Class::Transactional) => "DT",
            (Stage::Deferred, Class::Bulk) => "DB",
        };
        format!("{kind}-{}", self.key)
    }

    /// The subject filter for the jobs in that stream. It does not match schedules.
    pub(crate) fn jobs(&self, class: Class, stage: Stage) -> String {
        let kind = match stage {
            Stage::Ready => READY,
            Stage::Deferred => DUE,
        };
        format!("{kind}.{}.>", self.scope(class))
    }

    /// The subjects of that stream.
    pub(crate) fn subjects(&self, class: Class, stage: Stage) -> Vec<String> {
        let jobs = self.jobs(class, stage);
        match stage {
            Stage::Ready => vec![jobs],
            Stage::Deferred => {
                let tickets = self.tickets(class);
                let slots = self.slots(class);
                vec![self.schedules(class), self.indexes(class), tickets, slots, jobs]
            }
        }
    }

    /// The subject filter for schedules.
    pub(crate) fn schedules(&self, class: Class) -> String {
        format!("{SCHEDULED}.{}.>", self.scope(class))
    }

    /// The subject filter for batch indexes.
    pub(crate) fn indexes(&self, class: Class) -> String {
        format!("{INDEX}.{}.>", self.scope(class))
    }

    /// The subject filter for the tickets of all waitlists.
    pub(crate) fn tickets(&self, class: Class) -> String {
        format!("{TICKET}.{}.>", self.scope(class))
    }

    /// The subject of a waitlist's tickets: `dw.<class>.<lane>.<cause>.<tenant>`.
    pub(crate) fn ticket_subject(&self, class: Class, waitlist: Waitlist) -> String {
        format!("{TICKET}.{}.{waitlist}", self.scope(class))
    }

    /// The subject filter for the tickets of the calendar.
    pub(crate) fn slots(&self, class: Class) -> String {
        format!("{SLOT}.{}.>", self.scope(class))
    }

    /// The subject of the tickets of one slot of the calendar: `dt.<class>.<lane>.<Unix time>`.
    pub(crate) fn slot_subject(&self, class: Class, second: i64) -> String {
        format!("{SLOT}.{}.{second}", self.scope(class))
    }

    /// The subject of ready jobs: `q.<class>.<lane>.<domain>`.
    pub(crate) fn ready_subject(&self, class: Class, to: &Domain) -> String {
        self.subject(READY, class, to)
    }

    /// The subject of a schedule: `ds.<class>.<lane>.<domain>.<id>`. The id identifies the
    /// job or the batch.
    pub(crate) fn schedule_subject(&self, class: Class, to: &Domain, id: JobId) -> String {
        format!("{}.{id}", self.subject(SCHEDULED, class, to))
    }

    /// The subject of a batch index: `dl.<class>.<lane>.<domain>.<id>`.
    pub(crate) fn index_subject(&self, class: Class, to: &Domain, id: JobId) -> String {
        format!("{}.{id}", self.subject(INDEX, class, to))
    }

    /// The subject on which schedules become due: `dr.<class>.<lane>.<domain>`.
    pub(crate) fn due_subject(&self, class: Class, to: &Domain) -> String {
        self.subject(DUE, class, to)
    }

    fn subject(&self, kind: &str, class: Class, to: &Domain) -> String {
        format!("{kind}.{}.{}", self.scope(class), to.token())
    }

    fn scope(&self, class: Class) -> String {
        let class = match class {
            Class::Transactional => 't',
            Class::Bulk => 'b',
        };
        format!("{class}.{}", self.key)
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_names_its_streams_and_subjects() {
        let lane = Lane::hashed(0);
        assert_eq!(lane.stream(Class::Transactional, Stage::Ready), "T-h0");
        assert_eq!(lane.stream(Class::Bulk, Stage::Deferred), "DB-h0");
        let domain = "d1.example".parse().unwrap();
        assert_eq!(lane.ready_subject(Class::Bulk, &domain), "q.b.h0.d1_example");
        assert_eq!(lane.due_subject(Class::Transactional, &domain), "dr.t.h0.d1_example");
        let job = JobId::fresh();
        assert_eq!(
            lane.schedule_subject(Class::Bulk, &domain, job),
            format!("ds.b.h0.d1_example.{job}")
        );
    }

    #[test]
    fn an_own_lane_names_its_provider_and_has_streams_of_every_kind() {
        let name = "gmail".parse().unwrap();
        let owner = "gmail.com".parse().unwrap();
        let lane = Lane::own(&name, 1, &owner);
        assert_eq!(lane.owner(), Some(&owner));
        assert_eq!(lane.stages(), Stage::ALL);
        assert_eq!(lane.stream(Class::Bulk, Stage::Deferred), "DB-gmail-1");
        assert_eq!(lane.ready_subject(Class::Transactional, &owner), "q.t.gmail-1.gmail_com");
        assert_eq!(lane.due_subject(Class::Bulk, &owner), "dr.b.gmail-1.gmail_com");
    }

    #[test]
    fn overflow_lanes_hold_only_ready_jobs() {
        let lane = Lane::overflow(0);
        assert!(lane.is_overflow() && lane.owner().is_none());
        assert_eq!((lane.key(), lane.stages()), ("o0", &[Stage::Ready][..]));
    }
}
