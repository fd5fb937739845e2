//! Events as Resend posts them, and the state that it shows for a mail.

use api::v1::{BounceClass, Event, EventKind, JobState, JobStatus};
use serde_json::{Value, json};

use crate::event::{Outcome, Source, iso};

/// The body of a webhook. `None`: Resend has no such event.
pub fn translate(event: &Event) -> Option<Value> {
    let source = Source::of(event)?;
    let (name, mut data) = details(&source)?;
    let message = source.message();
    data["email_id"] = json!(event.message_id);
    data["message_id"] = json!(message.header_message_id);
    data["created_at"] = json!(iso(source.accepted_at()));
    data["from"] = json!(message.from);
    data["to"] = json!([source.recipient()]);
    data["subject"] = json!(message.subject);
    data["tags"] = json!(source.values());
    data["headers"] = headers(&source);
    Some(json!({ "type": format!("email.{name}"), "created_at": iso(source.time()), "data": data }))
}

/// The `last_event` of a mail with this job.
pub fn last_event(job: &JobStatus) -> &'static str {
    let events = job.events.iter().filter(|event| Source::of(event).is_some());
    let has = |kind| events.clone().any(|event| event.kind() == kind);
    match job.state() {
        JobState::Queued if job.next_attempt_at.is_some() => "scheduled",
        JobState::Queued | JobState::Unspecified => "queued",
        JobState::Deferred => "delivery_delayed",
        JobState::Delivered if has(EventKind::Complained) => "complained",
        JobState::Delivered if has(EventKind::Clicked) => "clicked",
        JobState::Delivered if has(EventKind::Opened) => "opened",
        JobState::Delivered => "delivered",
        JobState::Bounced => "bounced",
        JobState::Expired | JobState::Quarantined => "failed",
        JobState::Cancelled => "canceled",
        JobState::Suppressed => "suppressed",
        JobState::Unknown => "sent",
    }
}

/// The name of the event, and the fields that depend on the outcome.
fn details(source: &Source<'_>) -> Option<(&'static str, Value)> {
    let reason = source.reason();
    let time = iso(source.time());
    let agent = source.user_agent();
    let bounce = |kind: &str| {
        let is_full = source.event.bounce_class() == BounceClass::MailboxFull;
        json!({ "bounce": {
            "type": kind,
            "subType": if is_full { "MailboxFull" } else { "General" },
            // django-anymail looks for the words "bounce message".
            "message": format!("The mail was returned with this bounce message: {reason}"),
            "diagnosticCode": [reason],
        }})
    };
    Some(match source.outcome {
        Outcome::Accepted if source.event.next_attempt_at.is_some() => ("scheduled", json!({})),
        Outcome::Accepted => ("sent", json!({})),
        Outcome::Deferred => ("delivery_delayed", json!({})),
        Outcome::Delivered => ("delivered", json!({})),
        Outcome::Dead => ("bounced", bounce("Permanent")),
        Outcome::Refused | Outcome::Expired => ("bounced", bounce("Transient")),
        Outcome::NotSent => ("failed", json!({ "failed": { "reason": reason } })),
        Outcome::Suppressed(_) => (
            "suppressed",
            json!({ "suppressed": { "type": "OnAccountSuppressionList", "message": reason } }),
        ),
        Outcome::Complained => ("complained", json!({})),
        Outcome::Unsubscribed => return None,
        Outcome::Opened => ("opened", json!({ "open": { "timestamp": time, "userAgent": agent } })),
        Outcome::Clicked => (
            "clicked",
            json!({ "click": { "link": source.url(), "timestamp": time, "userAgent": agent } }),
        ),
    })
}

/// The sender's own header fields. django-anymail reads its tags and metadata from them.
fn headers(source: &Source<'_>) -> Value {
    let labels = source.labels();
    let labels = (!labels.is_empty())
        .then(|| json!({ "name": "X-Tags", "value": json!(labels).to_string() }));
    let fields =
        source.fields().into_iter().map(|(name, value)| json!({ "name": name, "value": value }));
    labels.into_iter().chain(fields).collect()
}
