//! Decides which messages a vendor's API leaves out of a batch, and builds the events for their recipients (ADR 81).
//!
//! The vendors' responses cannot name these recipients. They have no job, and perhaps no valid address, so their events
//! reach webhooks and the message log, but not the timelines.

use std::collections::BTreeMap;

use access::refusal::violations::Violations;
use access::refusal::{Reason, Refusal};
use api::v1::submit_request::Content;
use api::v1::submit_result::Outcome;
use api::v1::{
    Event, EventKind, MessageSummary, SubmitError, SubmitRequest, SubmitResponse, SubmitResult,
};
use dialects::Batch;
use model::{Address, JobId, MessageId, RecipientKey, Tenant, Timestamp, mailboxes};

use crate::content::summary::{short_line, short_subject};
use crate::content::tags::check_tags;

/// The maximum number of events for one call. They do not count against quotas.
const MAX_EVENTS: usize = 100;
/// The beginnings of the fields that applications fill with what a recipient has typed.
const TYPED_FIELDS: [&str; 5] =
    ["recipients[", "parts.to[", "parts.cc[", "parts.reply_to[", "parts.subject"];

type Tags = BTreeMap<String, String>;

/// The parts of a message that the events need. They are copied before it is submitted.
pub(super) struct EventFields {
    from: String,
    /// The subject, with its placeholders: the recipient's values may be why it was left out.
    subject: String,
    /// The subject of each personalization. Empty if it has that of the message.
    own_subjects: Vec<String>,
    recipients: Vec<String>,
    tags: Tags,
    /// The tags of each personalization.
    own_tags: Vec<Tags>,
}

/// Whether the other messages of a `batch` are sent although `message` is `refused`.
pub(super) fn is_skippable(batch: Batch, message: &SubmitRequest, refused: &Refusal) -> bool {
    let is_invalid = refused.reason() == Reason::InvalidField;
    let is_typed = |field: &str| {
        let is_blank_address = field == "recipients" && message.recipients.is_empty();
        is_blank_address || TYPED_FIELDS.iter().any(|typed| field.starts_with(typed))
    };
    match batch {
        Batch::Strict => is_invalid && refused.faults().iter().all(|it| is_typed(&it.field)),
        Batch::Copies => is_invalid && message.personalizations.len() <= 1,
        Batch::Independent => true,
    }
}

/// An event for each invalid recipient in `results`, and for each recipient of an invalid message. There is none if the
/// whole call has failed.
pub(super) fn events(
    outlines: &[EventFields],
    results: &[SubmitResult],
    tenant: &Tenant,
    now: Timestamp,
) -> Vec<(JobId, Event)> {
    let Some(first) = results.iter().find_map(accepted) else { return Vec::new() };
    let all = outlines.iter().zip(results).enumerate().flat_map(|(number, (outline, result))| {
        let invalid = outline.invalid_recipients(result).into_iter();
        invalid.map(move |(index, recipient, error)| {
            // A call that is repeated with an idempotency key repeats these ids.
            let place = format!("{}/{number}/{index}", first.message_id);
            let id = JobId::derived(&[place.as_bytes()]);
            let recipient = address_in(recipient);
            let event = Event {
                id: format!("{id}:0:suppressed:submission"),
                kind: EventKind::Suppressed.into(),
                at_submission: true,
                occurred_at: Some(api::timestamp_to_wire(now)),
                accepted_at: Some(api::timestamp_to_wire(now)),
                tenant: tenant.to_string(),
                recipient_key: recipient_key(&recipient).into(),
                recipient,
                detail: format!("left out of its batch as invalid: {}", error.detail),
                ..outline.describe(index, accepted(result))
            };
            (id, event)
        })
    });
    all.take(MAX_EVENTS).collect()
}

impl EventFields {
    pub(super) fn of(message: &SubmitRequest) -> Self {
        let (from, subject) = match &message.content {
            Some(Content::Parts(parts)) => (address_in(&parts.from), short_subject(&parts.subject)),
            Some(Content::Raw(_)) | None => (String::new(), String::new()),
        };
        let own_subjects = message.personalizations.iter().map(|it| short_subject(&it.subject));
        Self {
            from,
            subject,
            own_subjects: own_subjects.collect(),
            recipients: message.recipients.clone(),
            tags: if_valid(message.tags.clone().into_iter().collect()),
            own_tags: message.personalizations.iter().map(|it| if_valid(it.tags.clone())).collect(),
        }
    }

    /// Keeps subjects out of the events.
    pub(super) fn hide_subjects(&mut self) {
        self.subject.clear();
        self.own_subjects.clear();
    }

    /// The index, text and error of each recipient that was left out.
    fn invalid_recipients<'a>(
        &'a self,
        result: &'a SubmitResult,
    ) -> Vec<(usize, &'a str, &'a SubmitError)> {
        let errors: Vec<(&str, Option<&SubmitError>)> = match &result.outcome {
            Some(Outcome::Accepted(sent)) => {
                sent.recipients.iter().map(|it| (&*it.recipient, it.error.as_ref())).collect()
            }
            Some(Outcome::Refused(error)) => {
                self.recipients.iter().map(|it| (&**it, Some(error))).collect()
            }
            None => Vec::new(),
        };
        let invalid = errors.into_iter().enumerate().filter_map(|(index, (recipient, error))| {
            Some((index, recipient, error.filter(|it| it.reason == Reason::InvalidField.name())?))
        });
        invalid.collect()
    }

    /// An event with the ids and tags of the recipient with this `index`. A message that was not `sent` has the nil id.
    fn describe(&self, index: usize, sent: Option<&SubmitResponse>) -> Event {
        let nil = || MessageId::from_bytes([0; 16]).to_string();
        let own_tags = self.own_tags.get(index).cloned().unwrap_or_default();
        let own_subject = self.own_subjects.get(index).filter(|it| !it.is_empty());
        // The sender of a message that was not sent may be unverified, and must not appear in the statistics.
        let from = sent.and_then(|_| self.from.parse::<Address>().ok());
        Event {
            from_domain: from.map(|from| from.domain().to_string()).unwrap_or_default(),
            message_id: sent.map_or_else(nil, |it| it.message_id.clone()),
            tags: self.tags.clone().into_iter().chain(own_tags).collect(),
            message: Some(MessageSummary {
                from: self.from.clone(),
                subject: own_subject.unwrap_or(&self.subject).clone(),
                header_message_id: sent.map(|it| it.header_message_id.clone()).unwrap_or_default(),
                ..MessageSummary::default()
            }),
            ..Event::default()
        }
    }
}

fn accepted(result: &SubmitResult) -> Option<&SubmitResponse> {
    match result.outcome.as_ref()? {
        Outcome::Accepted(sent) => Some(sent),
        Outcome::Refused(_) => None,
    }
}

/// `text` without its display name, as one short line.
fn address_in(text: &str) -> String {
    /// A longer text is no address, and is not parsed.
    const MAX_BYTES: usize = 4 << 10;
    match &mailboxes(&text[..text.floor_char_boundary(MAX_BYTES)])[..] {
        [only] => short_line(&only.address),
        _ => short_line(text),
    }
}

/// The key of the first valid address in `text`, by which searches and erasures find the event. Empty if there is none.
fn recipient_key(text: &str) -> Vec<u8> {
    let address = mailboxes(text).into_iter().find_map(|it| it.address.parse::<Address>().ok());
    address.map(|address| RecipientKey::of(&address).to_bytes().to_vec()).unwrap_or_default()
}

/// Empty if the tags are invalid, which may be why their recipient was left out.
fn if_valid(tags: Tags) -> Tags {
    let mut violations = Violations::default();
    check_tags("tags", &tags, &mut violations);
    violations.finish(Some(tags)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use api::v1::{MessageParts, Personalization, SubmittedRecipient};

    use super::*;

    fn invalid(fields: &[&str]) -> Refusal {
        let mut violations = Violations::default();
        fields.iter().for_each(|field| violations.add(*field, "is wrong"));
        violations.into_refusal()
    }

    #[test]
    fn a_strict_batch_goes_on_only_after_what_a_recipient_can_type() {
        let goes_on = |fields: &[&str]| {
            is_skippable(Batch::Strict, &SubmitRequest::default(), &invalid(fields))
        };
        assert!(goes_on(&["parts.to[0]", "parts.reply_to[1]", "recipients"]));
        assert!(!goes_on(&["parts.to[0]", "parts.from"]));
    }

    #[test]
    fn an_erasure_finds_a_recipient_with_a_valid_address() {
        let key = RecipientKey::of(&"ann@x.example".parse().unwrap()).to_bytes();
        assert_eq!(recipient_key("Ann@x.example, bob@x.example"), key);
        assert!(recipient_key("bob").is_empty());
    }

    #[test]
    fn an_event_has_the_subject_unless_subjects_are_hidden() {
        let parts = MessageParts { subject: "=?utf-8?q?News?=".into(), ..MessageParts::default() };
        let own = Personalization { subject: "Hi {{name}}".into(), ..Personalization::default() };
        let mut fields = EventFields::of(&SubmitRequest {
            content: Some(Content::Parts(parts)),
            personalizations: vec![Personalization::default(), own],
            ..SubmitRequest::default()
        });
        let subjects = |fields: &EventFields| {
            [0, 1].map(|index| fields.describe(index, None).message.unwrap().subject)
        };
        assert_eq!(subjects(&fields), ["News", "Hi {{name}}"]);
        fields.hide_subjects();
        assert_eq!(subjects(&fields), ["", ""]);
    }

    #[test]
    fn each_recipient_that_is_left_out_has_an_event() {
        let own = Personalization {
            tags: [("user".into(), "7".into())].into(),
            ..Personalization::default()
        };
        let shared = SubmitRequest {
            tags: [("news".into(), String::new())].into(),
            personalizations: vec![Personalization::default(), own],
            ..SubmitRequest::default()
        };
        let alone = SubmitRequest {
            recipients: vec!["Eve <eve@>".into(); 200],
            ..SubmitRequest::default()
        };
        let recipient = |text: &str, refusal: Refusal| SubmittedRecipient {
            recipient: text.into(),
            job_id: String::new(),
            error: Some(refusal.into()),
        };
        let sent = SubmitResponse {
            message_id: "m".into(),
            recipients: vec![
                recipient("ann@x.example", Refusal::new(Reason::Suppressed, "bounced")),
                recipient("bob\n", invalid(&["to"])),
            ],
            ..SubmitResponse::default()
        };
        let results = [Outcome::Accepted(sent), Outcome::Refused(invalid(&["to"]).into())];
        let results = results.map(|outcome| SubmitResult { outcome: Some(outcome) });
        let outlines = [&shared, &alone].map(EventFields::of);
        let tenant = "acme".parse().unwrap();

        let all = events(&outlines, &results, &tenant, Timestamp::UNIX_EPOCH);
        let [(_, bob), (_, eve), ..] = &all[..] else { panic!("{all:?}") };
        assert_eq!((&*bob.recipient, &*bob.message_id, bob.tags.len()), ("bob", "m", 2));
        assert_eq!((&*eve.recipient, &eve.message_id[..8]), ("eve@", "00000000"));
        assert_ne!(bob.id, eve.id);
        assert!(api::is_left_out(bob));
        assert!(api::take_details(&mut eve.clone()).is_some(), "the message log needs these");
        assert_eq!(all.len(), MAX_EVENTS);
        assert!(events(&outlines[1..], &results[1..], &tenant, Timestamp::UNIX_EPOCH).is_empty());
    }
}
