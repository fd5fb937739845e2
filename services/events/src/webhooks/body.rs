//! Chooses the events of a webhook, and builds the bodies of its requests. No I/O.

use api::StoredWebhook;
use api::v1::{Event, EventKind, SuppressionReason, WebhookFormat};
use bytes::Bytes;
use model::{JobId, Timestamp, WebhookId};
use serde_json::{Value, json};

use super::json::write_envelope;
use super::time;

/// The content of one HTTP request.
pub(super) struct Body {
    /// The value of `webhook-id`.
    pub(super) id: String,
    pub(super) bytes: Bytes,
    /// The number of its events.
    pub(super) events: usize,
}

/// A body with a new event `webhook.test`.
pub(super) fn test_request(webhook: &StoredWebhook, now: Timestamp) -> Body {
    let event = Event {
        id: format!("{}:{}:test", webhook.id, now.as_nanosecond()),
        kind: EventKind::WebhookTest.into(),
        occurred_at: Some(api::timestamp_to_wire(now)),
        tenant: webhook.tenant.to_string(),
        webhook: webhook.name.to_string(),
        // listmonk needs an address. Nobody can have this one (RFC 2606).
        recipient: "test@postrider.invalid".to_owned(),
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
    webhook.shown.format() != WebhookFormat::Listmonk
        || listmonk_type(event).is_some() && !event.recipient.is_empty()
}

/// A body with the first of `events`, and as many more as fit into the batch size and `max_bytes`.
pub(super) fn build(webhook: &StoredWebhook, events: &[Event], max_bytes: usize) -> Body {
    let (format, batch_size) = (webhook.shown.format(), webhook.shown.batch_size.max(1) as usize);
    let (begin, separator, end) = match format {
        WebhookFormat::Ndjson => ("", "\n", "\n"),
        _ if batch_size > 1 => ("[", ",", "]"),
        _ => ("", "", ""),
    };
    let (mut body, mut ids) = (Vec::from(begin), Vec::new());
    for event in events.iter().take(batch_size) {
        let before = body.len();
        body.extend(if ids.is_empty() { "" } else { separator }.bytes());
        match format {
            WebhookFormat::Listmonk => body.extend(listmonk_bounce(event).to_string().bytes()),
            _ => write_envelope(event, &mut body),
        }
        if body.len() >= max_bytes && !ids.is_empty() {
            body.truncate(before);
            break;
        }
        ids.push(event.id.as_bytes());
    }
    body.extend(end.bytes());
    Body {
        // The same events always get the same id. Event ids can contain dots, which the standard forbids.
        id: format!("msg_{}", WebhookId::derived(&ids)),
        bytes: body.into(),
        events: ids.len(),
    }
}

/// listmonk's type of bounce. `None`: the event is no bounce to listmonk.
fn listmonk_type(event: &Event) -> Option<&'static str> {
    match event.kind() {
        EventKind::Complained => Some("complaint"),
        EventKind::Bounced if event.is_dead_address => Some("hard"),
        // Mail that was held back, or never tried, says nothing about its reader.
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
    fn listmonk_learns_of_readers_who_are_suppressed_for_a_bounce_or_a_complaint() {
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
