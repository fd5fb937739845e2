//! Reads the batches of the event stream.

use api::v1::Event;
use bytes::Bytes;
use records::Erasures;

/// Decodes the events of a batch, and hides erased recipients. An unreadable batch is logged and skipped.
pub(crate) fn decode(batch: Bytes, erasures: &Erasures) -> Vec<Event> {
    let mut events = api::decode_batch(batch).unwrap_or_else(|error| {
        tracing::error!(%error, "batch of events is not readable, skipping it");
        Vec::new()
    });
    for event in &mut events {
        api::hide_erased(event, |tenant, key| erasures.erased_at(tenant, key));
    }
    events
}
