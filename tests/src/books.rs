//! Reconciles the accepted messages with the events and the simulator's ledger.

pub(crate) mod arrivals;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::v1::{Event, EventKind, SubmitResponse};
use futures_util::{Stream, StreamExt as _};
use jiff::{SignedDuration, Timestamp};
use mailsim::ledger::{Entry, Outcome};
use tonic::Status;

/// The maximum time from a final dot to its completion record.
const COMPLETION_WRITTEN: SignedDuration = SignedDuration::from_secs(8);

/// The record of one job.
#[derive(Debug, Default)]
struct JobRecord {
    message: String,
    recipient: String,
    is_accepted: bool,
    /// Distinct terminal events by id.
    endings: BTreeMap<String, EventKind>,
}

impl JobRecord {
    fn key(&self) -> (&str, &str) {
        (&self.message, &self.recipient)
    }
}

impl Copy {
    fn key(&self) -> (&str, &str) {
        (&self.message, &self.recipient)
    }
}

/// The state of every job.
#[derive(Debug, Default)]
pub struct Books {
    jobs: HashMap<String, JobRecord>,
    ended: usize,
    accepted: usize,
    may_report_duplicates: bool,
}

/// A message that arrived more than once.
#[derive(Debug)]
pub struct Duplicate {
    /// The recipient.
    pub recipient: String,
    /// When each copy was accepted, in order.
    pub taken_at: Vec<Timestamp>,
    /// For each copy but the last, when its session delivered another message, if it did.
    next_at: Vec<Option<Timestamp>>,
}

impl Duplicate {
    /// Whether each copy but the last was the final message of its session, which may have been cut
    /// after it.
    pub fn follows_cuts(&self) -> bool {
        self.next_at.iter().all(Option::is_none)
    }

    /// Whether each copy but the last was its session's last message before one of a worker's `outages`. Only that message
    /// can lack its completion record. The session of a frozen worker may go on afterwards.
    pub fn follows_outages(&self, outages: &[Range<Timestamp>]) -> bool {
        std::iter::zip(&self.taken_at, &self.next_at).all(|(taken_at, next_at)| {
            outages.iter().any(|outage| {
                outage.start.duration_since(*taken_at).abs() < COMPLETION_WRITTEN
                    && next_at.is_none_or(|next_at| next_at >= outage.end)
            })
        })
    }
}

/// One copy of a message in a mailbox.
#[derive(Debug)]
struct Copy {
    message: String,
    recipient: String,
    taken_at: Timestamp,
    /// When its session delivered another message, if it did.
    next_at: Option<Timestamp>,
}

/// The result of comparing the records with the ledger.
#[derive(Debug)]
pub struct Reconciled {
    /// The mismatches.
    pub faults: Vec<String>,
    /// Messages that arrived more than once.
    pub duplicates: Vec<Duplicate>,
    /// Jobs by how they ended.
    pub endings: BTreeMap<&'static str, usize>,
}

impl Books {
    /// Books in which a job that arrived twice may have two `delivered` events, as after the loss of a worker together
    /// with Redis.
    pub fn reporting_duplicates() -> Self {
        Self { may_report_duplicates: true, ..Self::default() }
    }

    /// The API accepted a message.
    pub fn accepted(&mut self, response: SubmitResponse) {
        for recipient in response.recipients {
            let record = self.jobs.entry(recipient.job_id).or_default();
            self.accepted += usize::from(!record.is_accepted);
            record.is_accepted = true;
            record.message.clone_from(&response.message_id);
            record.recipient = recipient.recipient;
        }
    }

    /// An event was seen, perhaps not for the first time.
    pub fn record_event(&mut self, event: Event) {
        if event.at_submission {
            return;
        }
        let kind = event.kind();
        let is_reported = !event.report_id.is_empty();
        let record = self.jobs.entry(event.job_id).or_default();
        record.message = event.message_id;
        record.recipient = event.recipient;
        if is_terminal(kind) && !is_reported {
            self.ended += usize::from(record.endings.is_empty());
            record.endings.insert(event.id, kind);
        }
    }

    /// Jobs that were accepted.
    pub fn accepted_count(&self) -> usize {
        self.accepted
    }

    /// The number of jobs that have ended.
    pub fn ended(&self) -> usize {
        self.ended
    }

    /// Reads events until `count` jobs have ended.
    pub async fn read_until_ended(
        &mut self,
        count: usize,
        events: &mut (impl Stream<Item = Result<Event, Status>> + Unpin),
        patience: Duration,
    ) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + patience;
        while self.ended < count {
            match tokio::time::timeout_at(deadline, events.next()).await {
                Ok(Some(event)) => self.record_event(event.context("watch events")?),
                Ok(None) => bail!("the server ended the watch"),
                Err(_) => bail!(
                    "{} of {count} jobs ended within {} s; open: {:?}",
                    self.ended,
                    patience.as_secs(),
                    self.open().take(10).collect::<BTreeSet<_>>()
                ),
            }
        }
        Ok(())
    }

    fn open(&self) -> impl Iterator<Item = &str> {
        let open = self.jobs.values().filter(|record| record.endings.is_empty());
        open.map(|record| record.recipient.as_str())
    }

    /// Compares every job's record with the mailboxes, merging both by message and recipient.
    pub fn reconcile(&self, ledger: Vec<Entry>) -> Reconciled {
        let mut jobs: Vec<(&String, &JobRecord)> = self.jobs.iter().collect();
        jobs.sort_by_key(|(_, record)| record.key());
        let copies = copies(ledger);
        let mut left = copies.as_slice();
        let mut reconciled =
            Reconciled { faults: Vec::new(), duplicates: Vec::new(), endings: BTreeMap::new() };
        for (job, record) in jobs {
            let strays = left.partition_point(|copy| copy.key() < record.key());
            reconciled.strays(&left[..strays]);
            left = &left[strays..];
            let own = left.partition_point(|copy| copy.key() == record.key());
            reconciled.compare(job, record, &left[..own], self.may_report_duplicates);
            left = &left[own..];
        }
        reconciled.strays(left);
        reconciled
    }
}

impl Reconciled {
    fn strays(&mut self, copies: &[Copy]) {
        let fault =
            |copy: &Copy| format!("{} got {}, which nobody sent", copy.recipient, copy.message);
        self.faults.extend(copies.iter().map(fault));
    }

    fn compare(
        &mut self,
        job: &str,
        record: &JobRecord,
        copies: &[Copy],
        may_report_duplicates: bool,
    ) {
        let recipient = &record.recipient;
        let mut fault = |text: String| self.faults.push(format!("{job} to {recipient} {text}"));
        if !record.is_accepted {
            fault("was never accepted".into());
        }
        let kinds: Vec<EventKind> = record.endings.values().copied().collect();
        match kinds[..] {
            [] => fault("came to no end".into()),
            [EventKind::Delivered] if copies.is_empty() => {
                fault("is delivered, but did not arrive".into());
            }
            [EventKind::Delivered] => {}
            [kind] if !copies.is_empty() => fault(format!("is {kind:?}, but arrived")),
            [_] => {}
            [EventKind::Delivered, EventKind::Delivered]
                if may_report_duplicates && copies.len() > 1 => {}
            [..] => fault(format!("has several ends: {:?}", record.endings)),
        }
        if let [kind] = kinds[..] {
            *self.endings.entry(kind.as_str_name()).or_default() += 1;
        }
        if let [earlier @ .., _] = copies
            && !earlier.is_empty()
        {
            self.duplicates.push(Duplicate {
                recipient: recipient.clone(),
                taken_at: copies.iter().map(|copy| copy.taken_at).collect(),
                next_at: earlier.iter().map(|copy| copy.next_at).collect(),
            });
        }
    }
}

/// Every accepted copy, in the order of messages, recipients and times.
fn copies(ledger: Vec<Entry>) -> Vec<Copy> {
    let mut copies = Vec::new();
    let mut sessions = HashMap::new();
    // Backwards, so that the next entry of each session is known.
    for entry in ledger.into_iter().rev() {
        // A refused envelope proves nothing: it is pipelined after the final dot, and the session
        // may be cut there.
        if entry.outcome == Outcome::Accepted {
            let next_at = sessions.insert(entry.session, entry.time);
            // Postrider's Message-ID is <message id@sender's domain>, with ".N" after the id in a personalized copy.
            let id = entry.message_id.unwrap_or_default();
            copies.push(Copy {
                message: id.split(['@', '.']).next().unwrap_or_default().to_owned(),
                recipient: entry.recipient,
                taken_at: entry.time,
                next_at,
            });
        }
    }
    copies.reverse();
    copies.sort_by(|one, other| one.key().cmp(&other.key()));
    copies
}

fn is_terminal(kind: EventKind) -> bool {
    match kind {
        EventKind::Unspecified
        | EventKind::Accepted
        | EventKind::Deferred
        | EventKind::Complained
        | EventKind::Unsubscribed
        | EventKind::Opened
        | EventKind::Clicked
        | EventKind::Audit
        | EventKind::BlocklistListed
        | EventKind::BlocklistDelisted
        | EventKind::DomainVerified
        | EventKind::DomainDegraded
        | EventKind::GuardPaused
        | EventKind::GuardWarned
        | EventKind::ProblemBegan
        | EventKind::ProblemEnded
        | EventKind::WarmUpChanged
        | EventKind::WebhookDisabled
        | EventKind::WebhookTest => false,
        EventKind::Delivered
        | EventKind::Bounced
        | EventKind::Expired
        | EventKind::Quarantined
        | EventKind::Cancelled
        | EventKind::Suppressed => true,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may panic")]

    use api::v1::SubmittedRecipient;

    use super::*;

    const ANN: &str = "ann@gmail.example";

    /// A message to Ann that was taken in `session`.
    fn taken(message: &str, session: &str) -> Entry {
        let entry = serde_json::json!({
            "time": "2026-01-01T00:00:00Z",
            "provider": "gmail",
            "session": session,
            "client": "127.0.0.1",
            "ehlo_name": "mail.sender.example",
            "require_tls": false,
            "sender": "shop@sender.example",
            "recipient": ANN,
            "message_id": format!("{message}@sender.example"),
            "size": null,
            "sha256": null,
            "tls": null,
            "code": 250,
            "reply": "2.0.0 ok",
            "outcome": "accepted",
        });
        serde_json::from_value(entry).unwrap()
    }

    /// One message for each of `messages`, accepted and delivered.
    fn books(messages: &[&str]) -> Books {
        let mut books = Books::default();
        for message in messages {
            books.accepted(SubmitResponse {
                message_id: (*message).to_owned(),
                recipients: vec![SubmittedRecipient {
                    recipient: ANN.to_owned(),
                    job_id: format!("job of {message}"),
                    ..SubmittedRecipient::default()
                }],
                ..SubmitResponse::default()
            });
            books.record_event(Event {
                id: format!("{message}:1:delivered"),
                kind: EventKind::Delivered.into(),
                job_id: format!("job of {message}"),
                message_id: (*message).to_owned(),
                recipient: ANN.to_owned(),
                ..Event::default()
            });
        }
        books
    }

    #[test]
    fn a_duplicate_is_explained_by_a_cut() {
        let books = books(&["one", "two"]);
        let cut = vec![taken("two", "A"), taken("one", "A"), taken("one", "B")];
        let duplicates = books.reconcile(cut).duplicates;
        assert_eq!(duplicates.len(), 1);
        assert!(duplicates[0].follows_cuts());
        let went_on = vec![taken("one", "A"), taken("two", "A"), taken("one", "B")];
        let duplicates = books.reconcile(went_on).duplicates;
        assert_eq!(duplicates.len(), 1);
        assert!(!duplicates[0].follows_cuts());
    }

    #[test]
    fn an_outage_explains_only_the_last_message_before_it() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let is_explained = |first, next| {
            let ledger = [("one", "A", first), ("two", "A", next), ("one", "B", 110)];
            let ledger =
                ledger.map(|(id, session, time)| Entry { time: at(time), ..taken(id, session) });
            let duplicates = books(&["one", "two"]).reconcile(ledger.into()).duplicates;
            duplicates[0].follows_outages(&[at(10)..at(22), at(100)..at(112)])
        };
        assert!(is_explained(99, 113));
        assert!(!is_explained(98, 99), "its completion record was written");
        assert!(!is_explained(50, 113), "it was sent long before");
    }

    #[test]
    fn lost_and_unknown_mail_are_faults() {
        let lost = books(&["one", "two"]).reconcile(vec![taken("one", "A")]);
        assert_eq!(lost.faults.len(), 1, "{:?}", lost.faults);
        let stray = books(&["one"]).reconcile(vec![taken("one", "A"), taken("two", "A")]);
        assert_eq!(stray.faults.len(), 1, "{:?}", stray.faults);
    }
}
