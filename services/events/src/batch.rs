//! Reads the batches of the event stream.

use api::v1::Event;
use bytes::Bytes;

/// Decodes the events of a batch. An unreadable batch is logged and skipped.
pub(crate) fn decode(batch: Bytes) -> Vec<Event> {
    api::decode_batch(batch).unwrap_or_else(|error| {
        tracing::error!(%error, "batch of events is not readable, skipping it");
        Vec::new()
    })
}
