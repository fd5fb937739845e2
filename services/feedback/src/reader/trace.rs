//! Links a report to the trace of its message, which ended long before.

use api::v1::{BounceClass, Event};
use model::Timestamp;
use telemetry::{KeyValue, Parent, PastSpan, SpanKind, Traces};

/// Records a span for the report that caused `event`, ending at `until`, if the message is traced.
pub(crate) fn record(traces: &Traces, event: &Event, until: Timestamp) {
    let Some(message) = traces.carried(&event.traceparent) else {
        return;
    };
    let received_at = event.occurred_at.as_ref();
    let received_at = received_at.and_then(api::timestamp_from_wire);
    let span = PastSpan {
        name: "report",
        kind: SpanKind::Consumer,
        from: received_at.unwrap_or(until),
        until,
        attributes: attributes(event),
        problem: None,
    };
    traces.record(&Parent::Linked(message), span);
}

/// Uses the attribute names of an attempt. Omits the report's text, which may hold addresses.
fn attributes(event: &Event) -> Vec<KeyValue> {
    let outcome = event.kind().as_str_name();
    let outcome = outcome.trim_start_matches("EVENT_KIND_");
    let mut attributes = vec![
        KeyValue::new("postrider.job", event.job_id.clone()),
        KeyValue::new("postrider.message", event.message_id.clone()),
        KeyValue::new("postrider.tenant", event.tenant.clone()),
        KeyValue::new("postrider.outcome", outcome.to_ascii_lowercase()),
    ];
    if event.bounce_class() != BounceClass::Unspecified {
        let reason = event.bounce_class().as_str_name();
        let reason = reason.trim_start_matches("BOUNCE_CLASS_");
        attributes.push(KeyValue::new("error.type", reason.to_ascii_lowercase()));
    }
    attributes
}
