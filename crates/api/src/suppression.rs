//! Converts suppressions between the model and the wire.

use bytes::Bytes;
use model::{
    Arrival, EventKind, RecipientEvent, RecipientKey, SoftBounce, SoftBounces, Suppression,
    SuppressionOrigin, SuppressionReason, SuppressionScope, SuppressionShard,
};
use prost::Message as _;

use crate::convert::{
    bounce_class_from_wire, class_from_wire, reply_from_wire, timestamp_from_wire,
    timestamp_to_wire,
};
use crate::job::exactly;
use crate::{DecodeError, kind_from_wire, v1};

/// The newest version of a shard's schema that this build writes and reads.
const SHARD_VERSION: u32 = 1;

/// The maximum characters of a server's reply that are kept with a suppression.
const MAX_DETAIL_CHARS: usize = 200;

/// Encodes a shard for the queue.
pub fn encode_shard(shard: &SuppressionShard) -> Vec<u8> {
    let wire = v1::SuppressionShard {
        version: SHARD_VERSION,
        suppressions: shard.suppressions.iter().map(suppression_to_wire).collect(),
        soft_bounces: shard.soft_bounces.iter().map(soft_bounces_to_wire).collect(),
        is_closed: shard.is_closed,
    };
    wire.encode_to_vec()
}

/// Decodes a shard.
pub fn decode_shard(bytes: Bytes) -> Result<SuppressionShard, DecodeError> {
    let wire = v1::SuppressionShard::decode(bytes)?;
    if wire.version > SHARD_VERSION {
        return Err(DecodeError::TooNew { version: wire.version, readable: SHARD_VERSION });
    }
    let suppressions = wire.suppressions.into_iter().map(suppression_from_wire);
    let soft_bounces = wire.soft_bounces.into_iter().map(soft_bounces_from_wire);
    Ok(SuppressionShard {
        suppressions: suppressions.collect::<Result<_, _>>()?,
        soft_bounces: soft_bounces.collect::<Result<_, _>>()?,
        is_closed: wire.is_closed,
    })
}

/// Converts a suppression to the wire.
pub fn suppression_to_wire(known: &Suppression) -> v1::Suppression {
    let (scope, list) = match &known.scope {
        SuppressionScope::All => (v1::SuppressionScope::All, ""),
        SuppressionScope::Bulk => (v1::SuppressionScope::Bulk, ""),
        SuppressionScope::List(list) => (v1::SuppressionScope::List, list.as_str()),
    };
    let recipient = known.recipient.as_ref();
    v1::Suppression {
        tenant: known.tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
        recipient: recipient.map(ToString::to_string).unwrap_or_default(),
        recipient_key: key_to_wire(known.recipient_key),
        scope: scope.into(),
        list: list.to_owned(),
        reason: reason_to_wire(known.reason).into(),
        origin: match known.origin {
            SuppressionOrigin::Event => v1::SuppressionOrigin::Event,
            SuppressionOrigin::Tenant => v1::SuppressionOrigin::Tenant,
            SuppressionOrigin::Administrator => v1::SuppressionOrigin::Administrator,
        }
        .into(),
        event_id: known.event_id.clone(),
        report_id: known.report_id.clone(),
        detail: known.detail.clone(),
        since: Some(timestamp_to_wire(known.since)),
        expires_at: known.expires_at.map(timestamp_to_wire),
        removed_at: known.removed_at.map(timestamp_to_wire),
    }
}

fn suppression_from_wire(wire: v1::Suppression) -> Result<Suppression, DecodeError> {
    use DecodeError::Field;

    let scope = scope_from_wire(wire.scope, wire.list).ok_or(Field("scope"))?;
    let origin = match v1::SuppressionOrigin::try_from(wire.origin) {
        Ok(v1::SuppressionOrigin::Event) => SuppressionOrigin::Event,
        Ok(v1::SuppressionOrigin::Tenant) => SuppressionOrigin::Tenant,
        Ok(v1::SuppressionOrigin::Administrator) => SuppressionOrigin::Administrator,
        Ok(v1::SuppressionOrigin::Unspecified) | Err(_) => return Err(Field("origin")),
    };
    Ok(Suppression {
        tenant: optional(&wire.tenant).map_err(|_| Field("tenant"))?,
        recipient_key: key_from_wire(&wire.recipient_key)?,
        recipient: optional(&wire.recipient).map_err(|_| Field("recipient"))?,
        scope,
        reason: reason_from_wire(wire.reason).ok_or(Field("reason"))?,
        origin,
        event_id: wire.event_id,
        report_id: wire.report_id,
        detail: wire.detail,
        since: time(wire.since).ok_or(Field("since"))?,
        expires_at: time(wire.expires_at),
        removed_at: time(wire.removed_at),
    })
}

/// Converts a scope from the wire. `None`: it is unspecified or not known, or its list has no name. Names of lists are compared without case.
pub fn scope_from_wire(number: i32, list: String) -> Option<SuppressionScope> {
    match v1::SuppressionScope::try_from(number).ok()? {
        v1::SuppressionScope::Unspecified => None,
        v1::SuppressionScope::All => Some(SuppressionScope::All),
        v1::SuppressionScope::Bulk => Some(SuppressionScope::Bulk),
        v1::SuppressionScope::List => {
            (!list.is_empty()).then(|| SuppressionScope::List(list.to_lowercase()))
        }
    }
}

/// Converts a reason to the wire.
pub fn reason_to_wire(reason: SuppressionReason) -> v1::SuppressionReason {
    match reason {
        SuppressionReason::HardBounce => v1::SuppressionReason::HardBounce,
        SuppressionReason::RepeatedSoftBounces => v1::SuppressionReason::RepeatedSoftBounces,
        SuppressionReason::Complaint => v1::SuppressionReason::Complaint,
        SuppressionReason::Unsubscribe => v1::SuppressionReason::Unsubscribe,
        SuppressionReason::Manual => v1::SuppressionReason::Manual,
    }
}

/// Converts a reason from the wire. `None`: it is unspecified or not known.
pub fn reason_from_wire(number: i32) -> Option<SuppressionReason> {
    match v1::SuppressionReason::try_from(number).ok()? {
        v1::SuppressionReason::Unspecified => None,
        v1::SuppressionReason::HardBounce => Some(SuppressionReason::HardBounce),
        v1::SuppressionReason::RepeatedSoftBounces => Some(SuppressionReason::RepeatedSoftBounces),
        v1::SuppressionReason::Complaint => Some(SuppressionReason::Complaint),
        v1::SuppressionReason::Unsubscribe => Some(SuppressionReason::Unsubscribe),
        v1::SuppressionReason::Manual => Some(SuppressionReason::Manual),
    }
}

/// Converts a recipient's soft bounces to the wire.
pub fn soft_bounces_to_wire(known: &SoftBounces) -> v1::SoftBounces {
    let bounce = |bounce: &SoftBounce| v1::SoftBounce {
        event_id: bounce.event_id.clone(),
        at: Some(timestamp_to_wire(bounce.at)),
        by_report: bounce.by_report,
    };
    let arrival = |arrival: &Arrival| v1::Arrival {
        event_id: arrival.event_id.clone(),
        at: Some(timestamp_to_wire(arrival.at)),
    };
    v1::SoftBounces {
        tenant: known.tenant.to_string(),
        recipient_key: key_to_wire(known.recipient_key),
        delivered_at: known.delivered_at.map(timestamp_to_wire),
        arrived_at: known.arrived_at.map(timestamp_to_wire),
        arrival: known.arrival.as_ref().map(arrival),
        bounces: known.bounces.iter().map(bounce).collect(),
    }
}

fn soft_bounces_from_wire(wire: v1::SoftBounces) -> Result<SoftBounces, DecodeError> {
    let bounce = |bounce: v1::SoftBounce| {
        Ok(SoftBounce {
            event_id: bounce.event_id,
            at: time(bounce.at).ok_or(DecodeError::Field("at"))?,
            by_report: bounce.by_report,
        })
    };
    let arrival = |arrival: v1::Arrival| {
        let at = time(arrival.at)?;
        let event_id = arrival.event_id;
        Some(Arrival { event_id, at })
    };
    let bounces = wire.bounces.into_iter().map(bounce);
    Ok(SoftBounces {
        tenant: wire.tenant.parse().map_err(|_| DecodeError::Field("tenant"))?,
        recipient_key: key_from_wire(&wire.recipient_key)?,
        delivered_at: time(wire.delivered_at),
        arrived_at: time(wire.arrived_at),
        arrival: wire.arrival.and_then(arrival),
        bounces: bounces.collect::<Result<_, DecodeError>>()?,
    })
}

/// Extracts the fields that the suppression list needs. `None` if the event has no recipient or is
/// invalid. The recipient's address may be missing.
pub fn recipient_event(event: v1::Event) -> Option<RecipientEvent> {
    let kind = kind_from_wire(event.kind)?;
    if matches!(kind, EventKind::Accepted | EventKind::Deferred) {
        return None;
    }
    let recipient = optional(&event.recipient).ok()?;
    let recipient_key = match (key_from_wire(&event.recipient_key), &recipient) {
        (Ok(key), _) => key,
        (Err(_), Some(recipient)) => RecipientKey::of(recipient),
        (Err(_), None) => return None,
    };
    let reply = event.reply.as_ref().and_then(reply_from_wire);
    let detail = reply.map_or(event.detail, |reply| reply.to_string());
    Some(RecipientEvent {
        id: event.id,
        kind,
        at: time(event.occurred_at)?,
        tenant: event.tenant.parse().ok()?,
        class: class_from_wire(event.class)?,
        list: event.list,
        recipient,
        recipient_key,
        report_id: event.report_id,
        is_dead_address: event.is_dead_address,
        bounce_class: bounce_class_from_wire(event.bounce_class),
        detail: detail.chars().take(MAX_DETAIL_CHARS).collect(),
    })
}

/// Parses `text`, unless it is empty.
fn optional<T: std::str::FromStr>(text: &str) -> Result<Option<T>, T::Err> {
    match text {
        "" => Ok(None),
        text => text.parse().map(Some),
    }
}

fn time(time: Option<prost_types::Timestamp>) -> Option<model::Timestamp> {
    time.as_ref().and_then(timestamp_from_wire)
}

fn key_to_wire(key: RecipientKey) -> Bytes {
    Bytes::copy_from_slice(&key.to_bytes())
}

fn key_from_wire(bytes: &[u8]) -> Result<RecipientKey, DecodeError> {
    exactly(bytes, "recipient_key").map(RecipientKey::from_bytes)
}

#[cfg(test)]
mod tests {
    use model::Timestamp;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::new(1_800_000_000 + second, 123_456_789).unwrap()
    }

    #[test]
    fn a_shard_survives_the_queue_with_every_field() {
        let recipient_key = RecipientKey::from_bytes([7; 8]);
        let one = Suppression {
            tenant: Some("acme".parse().unwrap()),
            recipient_key,
            recipient: Some("ann@b.example".parse().unwrap()),
            scope: SuppressionScope::List("news".into()),
            reason: SuppressionReason::Unsubscribe,
            origin: SuppressionOrigin::Event,
            event_id: "a:1:unsubscribed".into(),
            report_id: "r".into(),
            detail: "x".into(),
            since: at(0),
            expires_at: Some(at(1)),
            removed_at: Some(at(2)),
        };
        let global = Suppression {
            tenant: None,
            recipient: None,
            scope: SuppressionScope::All,
            expires_at: None,
            removed_at: None,
            ..one.clone()
        };
        let counted = SoftBounces {
            tenant: "acme".parse().unwrap(),
            recipient_key,
            delivered_at: Some(at(3)),
            arrived_at: Some(at(5)),
            arrival: Some(Arrival { event_id: "c:1:delivered".into(), at: at(6) }),
            bounces: vec![SoftBounce {
                event_id: "b:1:expired".into(),
                at: at(4),
                by_report: true,
            }],
        };
        let shard = SuppressionShard {
            suppressions: vec![one, global],
            soft_bounces: vec![counted],
            is_closed: true,
        };
        assert_eq!(decode_shard(encode_shard(&shard).into()).unwrap(), shard);
    }

    /// A report need not name its recipient.
    #[test]
    fn a_recipient_is_known_by_its_address_or_its_key() {
        let ann = RecipientKey::of(&"ann@b.example".parse().unwrap());
        let event = |recipient: &str, key: &[u8]| v1::Event {
            kind: v1::EventKind::Complained.into(),
            tenant: "acme".into(),
            occurred_at: Some(timestamp_to_wire(at(0))),
            recipient: recipient.into(),
            recipient_key: Bytes::copy_from_slice(key),
            ..v1::Event::default()
        };
        let key = |event| recipient_event(event).map(|event| event.recipient_key);
        assert_eq!(key(event("ann@b.example", &[])), Some(ann));
        assert_eq!(key(event("", &ann.to_bytes())), Some(ann));
        assert_eq!(key(event("", &[])), None);
    }

    #[test]
    fn a_list_has_one_name_in_any_case() {
        let scope = scope_from_wire(v1::SuppressionScope::List.into(), "News".into());
        assert_eq!(scope, Some(SuppressionScope::List("news".into())));
    }
}
