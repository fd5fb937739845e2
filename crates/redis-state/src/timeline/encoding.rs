//! Encodes an event as a field and a value of its job's timeline.

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes, BytesMut};
use model::{JobId, MessageId};

use super::{Timeline, TimelineEntry};
use crate::RedisStateError;

/// The field that names the message. Events' fields begin with `:` or `=`.
pub(super) const MESSAGE: &str = "m";

/// The values of a timeline, by field.
pub(super) type Fields = BTreeMap<Bytes, Bytes>;

/// An event's field: its id without the job's, which the key has already.
pub(super) fn field(entry: &TimelineEntry, job: &str) -> String {
    match entry.event_id.strip_prefix(job) {
        Some(rest) if rest.starts_with(':') => rest.to_owned(),
        Some(_) | None => format!("={}", entry.event_id),
    }
}

/// An event's value: when it happened, in microseconds as 8 bytes, and the event.
pub(super) fn value(entry: &TimelineEntry) -> Bytes {
    let mut value = BytesMut::with_capacity(8 + entry.event.len());
    value.put_i64(entry.at.as_microsecond());
    value.put_slice(&entry.event);
    value.freeze()
}

/// An event of a timeline, with its sort key and its field.
pub(super) struct StoredEvent {
    order: i64,
    pub(super) field: Bytes,
    event: Bytes,
}

/// Decodes a job's fields into its message and its sorted events. `None` if there are no fields.
pub(super) fn decode(
    fields: Fields,
) -> Result<Option<(MessageId, Vec<StoredEvent>)>, RedisStateError> {
    if fields.is_empty() {
        return Ok(None);
    }
    let mut message = None;
    let mut events = Vec::with_capacity(fields.len());
    for (field, value) in fields {
        if field.as_ref() == MESSAGE.as_bytes() {
            message = Some(message_id(&value)?);
        } else {
            events.push(stored(field, value)?)
        }
    }
    events.sort_by(|a, b| (a.order, &a.field).cmp(&(b.order, &b.field)));
    let message = message.ok_or(RedisStateError::Unreadable("a job without its message"))?;
    Ok(Some((message, events)))
}

/// Decodes a job's fields into a [`Timeline`].
pub(super) fn timeline(fields: Fields) -> Result<Option<Timeline>, RedisStateError> {
    let decoded = decode(fields)?;
    Ok(decoded.map(|(message, events)| Timeline {
        message,
        events: events.into_iter().map(|stored| stored.event).collect(),
    }))
}

/// A member of a message's sorted set.
pub(super) fn job_id(member: &str) -> Result<JobId, RedisStateError> {
    member.parse().map_err(|_| RedisStateError::Unreadable("a message's job is not an id"))
}

fn message_id(value: &[u8]) -> Result<MessageId, RedisStateError> {
    let bytes = value
        .try_into()
        .map_err(|_| RedisStateError::Unreadable("a job's message is not an id"))?;
    Ok(MessageId::from_bytes(bytes))
}

fn stored(field: Bytes, value: Bytes) -> Result<StoredEvent, RedisStateError> {
    let (order, _) = value
        .split_first_chunk()
        .ok_or(RedisStateError::Unreadable("an event without its time"))?;
    Ok(StoredEvent { order: i64::from_be_bytes(*order), field, event: value.slice(8..) })
}
