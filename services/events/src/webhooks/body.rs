//! Chooses the events of a webhook, and builds the bodies of its requests. No I/O.

use api::StoredWebhook;
use api::v1::{Event, EventKind, SuppressionReason, WebhookFormat};
use bytes::Bytes;
use dialects::{mailgun, resend, sendgrid, ses};
use model::{JobId, MessageId, Timestamp, WebhookId};
use serde_json::{Value, json};

use super::json::write_envelope;
use super::time;

/// The content of one HTTP request.
pub(super) struct Body {
    /// The same events always get the same id.
    pub(super) id: WebhookId,
    /// For Mailgun, only the event: each attempt wraps it in a new signature.
    pub(super) bytes: Bytes,
    /// The number of its events.
    pub(super) events: usize,
}

impl Body {
    /// The value of `webhook-id`. Event ids can contain dots, which the standard forbids.
    pub(super) fn webhook_id(&self) -> String {
        format!("msg_{}", self.id)
    }
}

/// A body with a new event `webhook.test`.
pub(super) fn test_request(webhook: &StoredWebhook, now: Timestamp) -> Body {
    let event = Event {
        id: format!("{}:{}:test", webhook.id, now.as_nanosecond()),
        kind: EventKind::WebhookTest.into(),
        occurred_at: Some(api::timestamp_to_wire(now)),
        tenant: webhook.tenant.to_string(),
        webhook: webhook.name.to_string(),
        // Other programs' formats need an address. Nobody can have this one (RFC 2606).
        recipient: "test@postrider.invalid".to_owned(),
        // Their handlers also expect ids.
        message_id: MessageId::fresh().to_string(),
        job_id: JobId::fresh().to_string(),
        ..Event::default()
    };
    build(webhook, &[event], usize::MAX)
}

/// Whether `webhook` gets this event of its tenant.
pub(super) fn wants(webhook: &StoredWebhook, event: &Event) -> bool {
    // The mail of a removed tenant with the same name can still cause events.
    let is_own = || time(event.accepted_at.or(event.occurred_at)) > webhook.tenant_removed_at;
    webhook.takes(event.kind()) && fits_format(webhook, event) && is_own()
}

/// Whether the format of `webhook` can express `event`.
pub(super) fn fits_format(webhook: &StoredWebhook, event: &Event) -> bool {
    use WebhookFormat::{Listmonk, Mailgun, Ndjson, Resend, Sendgrid, Ses, Standard, Unspecified};
    match webhook.shown.format() {
        Unspecified | Standard | Ndjson => true,
        Listmonk => listmonk_type(event).is_some() && !event.recipient.is_empty(),
        format @ (Resend | Mailgun | Sendgrid | Ses) => dialects::event::fits(format, event),
    }
}

/// A body with the first of `events`, and as many more as fit the format, the batch size and `max_bytes`.
pub(super) fn build(webhook: &StoredWebhook, events: &[Event], max_bytes: usize) -> Body {
    let format = webhook.shown.format();
    let batch_size = webhook.shown.batch_size.max(1) as usize;
    let (begin, separator, end) = match format {
        WebhookFormat::Ndjson => ("", "\n", "\n"),
        _ if batch_size > 1 || format == WebhookFormat::Sendgrid => ("[", ",", "]"),
        _ => ("", "", ""),
    };
    let mut body = Vec::from(begin);
    let mut ids = Vec::new();
    for event in events.iter().take(batch_size) {
        if !ids.is_empty() && !fits_format(webhook, event) {
            break;
        }
        let before = body.len();
        body.extend(if ids.is_empty() { "" } else { separator }.bytes());
        write_event(format, event, &mut body);
        if body.len() >= max_bytes && !ids.is_empty() {
            body.truncate(before);
            break;
        }
        ids.push(event.id.as_bytes());
    }
    body.extend(end.bytes());
    Body { id: WebhookId::derived(&ids), bytes: body.into(), events: ids.len() }
}

/// Appends an event that [fits](fits_format) the `format`.
fn write_event(format: WebhookFormat, event: &Event, out: &mut Vec<u8>) {
    let translated = match format {
        WebhookFormat::Unspecified | WebhookFormat::Standard | WebhookFormat::Ndjson => {
            return write_envelope(event, out);
        }
        WebhookFormat::Listmonk => Some(listmonk_bounce(event)),
        WebhookFormat::Resend => resend::event::translate(event),
        WebhookFormat::Mailgun => mailgun::event::translate(event),
        WebhookFormat::Sendgrid => sendgrid::event::translate(event),
        WebhookFormat::Ses => {
            // It is alone in its body, so this is the id of the body.
            let id = WebhookId::derived(&[event.id.as_bytes()]);
            ses::event::notification(event, &id.to_string())
        }
    };
    out.extend(translated.unwrap_or_default().to_string().bytes());
}

/// listmonk's type of bounce. `None`: the event is no bounce to listmonk.
fn listmonk_type(event: &Event) -> Option<&'static str> {
    match event.kind() {
        EventKind::Complained => Some("complaint"),
        EventKind::Bounced if event.is_dead_address => Some("hard"),
        // Mail that was held back, or never tried, says nothing about its recipient.
        EventKind::Expired if event.attempt == 0 || !event.suspended_by.is_empty() => None,
        EventKind::Bounced | EventKind::Expired => Some("soft"),
        EventKind::Suppressed => match event.suppression_reason() {
            SuppressionReason::Complaint => Some("complaint"),
            SuppressionReason::HardBounce => Some("hard"),
            SuppressionReason::RepeatedSoftBounces => Some("soft"),
            // These may cover one list only, and listmonk would block the subscriber for all.
            SuppressionReason::Unsubscribe
            | SuppressionReason::Manual
            | SuppressionReason::Unspecified => None,
        },
        _ => None,
    }
}

/// The body that listmonk documents for `POST /webhooks/bounce`.
fn listmonk_bounce(event: &Event) -> Value {
    let kind = listmonk_type(event).unwrap_or("soft");
    let reply = event.reply.as_ref();
    let reply = reply.map(|reply| format!("{} {} {}", reply.code, reply.enhanced_code, reply.text));
    let meta = json!({ "event_id": event.id, "reason": reply.as_ref().unwrap_or(&event.detail) });
    let mut bounce = json!({ "email": event.recipient, "source": "postrider", "type": kind, "meta": meta.to_string() });
    // listmonk can store a bounce only if its campaign is a UUID or is missing.
    if let Ok(uuid) = event.campaign.parse::<JobId>() {
        bounce["campaign_uuid"] = uuid.to_string().into();
    }
    bounce
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sendgrid_webhook() -> StoredWebhook {
        let mut shown = api::v1::Webhook { batch_size: 10, ..Default::default() };
        shown.set_format(WebhookFormat::Sendgrid);
        StoredWebhook {
            tenant: "acme".parse().unwrap(),
            name: "shop".parse().unwrap(),
            id: WebhookId::fresh(),
            shown,
            sealed_secrets: Bytes::new(),
            tenant_removed_at: None,
        }
    }

    #[test]
    fn a_test_event_has_ids_like_a_real_one() {
        let body = test_request(&sendgrid_webhook(), Timestamp::UNIX_EPOCH);
        let items: Vec<Value> = serde_json::from_slice(&body.bytes).unwrap();
        let (message, job) = items[0]["sg_message_id"].as_str().unwrap().split_once('.').unwrap();
        assert!(message.parse::<MessageId>().is_ok() && job.parse::<JobId>().is_ok());
    }

    #[test]
    fn a_batch_for_sendgrid_is_an_array_that_ends_before_an_erased_event() {
        let webhook = sendgrid_webhook();
        let events = ["a@x.example", "b@x.example", "", "c@x.example"].map(|recipient| Event {
            kind: EventKind::Delivered.into(),
            recipient: recipient.into(),
            ..Event::default()
        });
        let body = build(&webhook, &events, usize::MAX);
        let items: Vec<Value> = serde_json::from_slice(&body.bytes).unwrap();
        assert_eq!((body.events, items.len()), (2, 2));
    }

    #[test]
    fn only_mail_that_expired_after_an_attempt_is_a_bounce() {
        let events = [(0, "guard"), (2, "tenant"), (0, ""), (2, "")].map(|(attempt, by)| Event {
            kind: EventKind::Expired.into(),
            attempt,
            suspended_by: by.into(),
            ..Event::default()
        });
        let types = events.each_ref().map(listmonk_type);
        assert_eq!(types, [None, None, None, Some("soft")]);
    }

    #[test]
    fn listmonk_learns_of_recipients_who_are_suppressed_for_a_bounce_or_a_complaint() {
        for (reason, expected) in [
            (SuppressionReason::HardBounce, Some("hard")),
            (SuppressionReason::Complaint, Some("complaint")),
            (SuppressionReason::RepeatedSoftBounces, Some("soft")),
            (SuppressionReason::Unsubscribe, None),
            (SuppressionReason::Manual, None),
        ] {
            let event = Event {
                kind: EventKind::Suppressed.into(),
                suppression_reason: reason.into(),
                ..Event::default()
            };
            assert_eq!(listmonk_type(&event), expected, "{reason:?}");
        }
    }
}
