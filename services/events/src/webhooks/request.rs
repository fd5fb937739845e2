//! Groups events into requests, and converts these for an outbox. No I/O.
//!
//! A request stores events, not a body. So an attempt can leave out what was erased since, or send a part of a batch.

use api::internal::WebhookRequest;
use api::v1::Event;
use bytes::Bytes;
use model::Packing;
use prost::Message as _;

/// A batch ends at this size, so that it fits into a NATS message and passes the usual limit of proxies, 1 MiB.
pub(super) const MAX_BATCH_BYTES: usize = 512 << 10;

/// The events of one request that is not built yet.
pub(super) struct Group<'a> {
    pub(super) events: &'a [&'a Event],
    /// Their size before compression.
    pub(super) bytes: usize,
}

impl Group<'_> {
    /// Builds the payload for an outbox.
    pub(super) fn encode(&self) -> Bytes {
        let events: Vec<_> = self.events.iter().map(|it| it.encode_to_vec()).collect();
        let batch = Bytes::from(api::encode_batch(&events));
        let request = WebhookRequest {
            occurred_at: earliest(self.events).map(api::timestamp_to_wire),
            batch_bytes: batch.len() as u32,
            batch: Packing::pack(&batch).0,
        };
        request.encode_to_vec().into()
    }
}

/// Divides `events` into groups of at most `batch_size`.
pub(super) fn groups<'a>(
    mut events: &'a [&'a Event],
    batch_size: u32,
) -> impl Iterator<Item = Group<'a>> {
    std::iter::from_fn(move || {
        let (mut count, mut bytes) = (0, 0);
        while count < events.len().min(batch_size.max(1) as usize) && bytes < MAX_BATCH_BYTES {
            bytes += events[count].encoded_len();
            count += 1;
        }
        let events = events.split_off(..count)?;
        (count > 0).then_some(Group { events, bytes })
    })
}

pub(super) fn earliest(events: &[&Event]) -> Option<model::Timestamp> {
    let times = events.iter().map(|event| super::time(event.occurred_at));
    times.flatten().min()
}

/// The events of a stored request. `None`: it is not readable. It then stays until it expires, which notes the gap.
pub(super) fn decode(payload: Bytes) -> Option<Vec<Event>> {
    let read = || {
        let request = WebhookRequest::decode(payload)?;
        let size = request.batch_bytes as usize;
        let packing = match request.batch.len() < size {
            true => Packing::Lz4,
            false => Packing::Plain,
        };
        anyhow::Ok(api::decode_batch(packing.unpack(&request.batch, size)?)?)
    };
    read()
        .inspect_err(
            |error| tracing::error!(%error, "webhook request is not readable, skipping it"),
        )
        .ok()
}
