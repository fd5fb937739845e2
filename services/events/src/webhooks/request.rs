//! Groups events into requests, and converts these for an outbox. No I/O.
//!
//! A request stores events, not a body. So an attempt can leave out what was erased since, or send a part of a batch.
//!
//! A bundle is stored like a batch, but each of its events is sent alone. A webhook without batches gets bundles while it
//! is behind, because a synced write and a synced removal for each event are slower than a campaign (ADR 87).

use api::internal::WebhookRequest;
use api::v1::Event;
use bytes::Bytes;
use model::Packing;
use prost::Message as _;
use queue::OutboxEntry;

/// A batch ends at this size, so that it fits into a NATS message and passes the usual limit of proxies, 1 MiB.
pub(super) const MAX_BATCH_BYTES: usize = 512 << 10;
/// The most events in a bundle. A turn has one bit for each.
pub(super) const MAX_BUNDLE: usize = u32::BITS as usize;

/// How events are divided.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Grouping {
    /// Into requests of up to this many events.
    Batches(u32),
    /// Into bundles.
    Bundles,
}

/// The events of one request that is not built yet.
pub(super) struct Group<'a> {
    pub(super) events: &'a [&'a Event],
    /// Their size before compression.
    pub(super) bytes: usize,
    grouping: Grouping,
}

impl Group<'_> {
    /// Builds the payload for an outbox.
    pub(super) fn encode(&self) -> OutboxEntry {
        let events: Vec<_> = self.events.iter().map(|it| it.encode_to_vec()).collect();
        let batch = Bytes::from(api::encode_batch(&events));
        let request = WebhookRequest {
            occurred_at: earliest(self.events).map(api::timestamp_to_wire),
            batch_bytes: batch.len() as u32,
            batch: Packing::pack(&batch).0,
        };
        let requests = if self.grouping == Grouping::Bundles { self.events.len() } else { 1 };
        OutboxEntry { payload: request.encode_to_vec().into(), requests }
    }
}

/// Divides `events` into groups.
pub(super) fn groups<'a>(
    mut events: &'a [&'a Event],
    grouping: Grouping,
) -> impl Iterator<Item = Group<'a>> {
    std::iter::from_fn(move || {
        let max_events = match grouping {
            Grouping::Batches(size) => size.max(1) as usize,
            // Each size is a subject of the outbox, so there are few sizes.
            Grouping::Bundles => MAX_BUNDLE.min(1 << events.len().checked_ilog2()?),
        };
        let mut count = 0;
        let mut bytes = 0;
        while count < events.len().min(max_events) && bytes < MAX_BATCH_BYTES {
            bytes += events[count].encoded_len();
            count += 1;
        }
        let events = events.split_off(..count)?;
        (count > 0).then_some(Group { events, bytes, grouping })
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
        let packing = if request.batch.len() < size { Packing::Lz4 } else { Packing::Plain };
        anyhow::Ok(api::decode_batch(packing.unpack(&request.batch, size)?)?)
    };
    read()
        .inspect_err(
            |error| tracing::error!(%error, "webhook request is not readable, skipping it"),
        )
        .ok()
}
