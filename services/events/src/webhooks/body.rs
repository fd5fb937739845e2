//! Chooses the events of a webhook, and builds the bodies of its requests. No I/O.

use api::StoredWebhook;
use api::internal::WebhookRequest;
use api::v1::{Event, EventKind, WebhookFormat};
use model::{JobId, Packing, Timestamp, WebhookId};
use serde_json::{Value, json};

use super::json::write_envelope;
use super::time;

/// A batch ends at this size, so that it fits into a NATS message and passes the usual limit of proxies, 1 MiB.
const MAX_BATCH_BYTES: usize = 512 << 10;

/// The requests for those of `events` that `webhook` wants. They must be events of its tenant.
pub(super) fn requests<'a>(
    webhook: &StoredWebhook,
    events: impl Iterator<Item = &'a Event>,
) -> Vec<WebhookRequest> {
    let wanted: Vec<&Event> = events.filter(|event| wants(webhook, event)).collect();
    let (mut rest, mut requests) = (&wanted[..], Vec::new());
    while !rest.is_empty() {
        let request = request(webhook, rest);
        rest = &rest[request.events as usize..];
        requests.push(request);
    }
    requests
}

/// A request with a new event `webhook.test`.
pub(super) fn test_request(webhook: &StoredWebhook, now: Timestamp) -> WebhookRequest {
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
    request(webhook, &[&event])
}

fn wants(webhook: &StoredWebhook, event: &Event) -> bool {
    let is_chosen = match &webhook.shown.kinds[..] {
        [] => !matches!(event.kind(), EventKind::Deferred | EventKind::Audit),
        kinds => kinds.contains(&event.kind),
    };
    let is_for_listmonk = || {
        let is_bounce = matches!(
            event.kind(),
            EventKind::Bounced | EventKind::Expired | EventKind::Complained
        );
        is_bounce && !event.recipient.is_empty() && !is_untried(event)
    };
    // The mail of a removed tenant with the same name can still cause events.
    let is_own = || time(event.accepted_at.or(event.occurred_at)) > webhook.tenant_removed_at;
    is_chosen
        && (webhook.shown.format() != WebhookFormat::Listmonk || is_for_listmonk())
        && is_own()
}

/// Whether the mail expired while it was held back, or before any attempt. That is no bounce of its reader.
fn is_untried(event: &Event) -> bool {
    event.kind() == EventKind::Expired && (event.attempt == 0 || !event.suspended_by.is_empty())
}

/// One request, with the first of `events` and as many more as fit.
fn request(webhook: &StoredWebhook, events: &[&Event]) -> WebhookRequest {
    let (format, batch_size) = (
        webhook.shown.format(),
        webhook.shown.batch_size.max(1) as usize,
    );
    let (begin, separator, end) = match format {
        WebhookFormat::Ndjson => ("", "\n", "\n"),
        _ if batch_size > 1 => ("[", ",", "]"),
        _ => ("", "", ""),
    };
    let (mut body, mut ids) = (Vec::from(begin), Vec::new());
    for event in events.iter().take(batch_size) {
        if body.len() >= MAX_BATCH_BYTES {
            break;
        }
        body.extend(if ids.is_empty() { "" } else { separator }.bytes());
        match format {
            WebhookFormat::Listmonk => body.extend(listmonk_bounce(event).to_string().bytes()),
            _ => write_envelope(event, &mut body),
        }
        ids.push(event.id.as_bytes());
    }
    body.extend(end.bytes());
    WebhookRequest {
        // The same events always get the same id. Event ids can contain dots, which the standard forbids.
        id: format!("msg_{}", WebhookId::derived(&ids)),
        body_size: body.len() as u32,
        body: Packing::pack(&body.into()).0,
        is_ndjson: format == WebhookFormat::Ndjson,
        events: ids.len() as u32,
        occurred_at: events.first().and_then(|event| event.occurred_at),
    }
}

/// The body that listmonk documents for `POST /webhooks/bounce`.
fn listmonk_bounce(event: &Event) -> Value {
    let kind = match event.kind() {
        EventKind::Complained => "complaint",
        _ if event.is_dead_address => "hard",
        _ => "soft",
    };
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
        assert_eq!(events.each_ref().map(is_untried), [true, true, true, false]);
    }
}
