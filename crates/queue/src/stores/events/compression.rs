//! Compresses batches of events (ADR 56).

use bytes::Bytes;

/// The beginning of a Zstandard frame (RFC 8878). No uncompressed batch begins like this.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The fastest of the ordinary levels.
const LEVEL: i32 = 1;

/// The payload to store for `batch`: compressed, if that makes it smaller.
pub(super) fn compress(batch: Vec<u8>) -> Bytes {
    let compressed = zstd::bulk::compress(&batch, LEVEL).ok();
    compressed.filter(|frame| frame.len() < batch.len()).unwrap_or(batch).into()
}

/// The batch in a message of the EVENTS stream, compressed or not. A damaged payload is returned unchanged, so that its
/// reader reports it like any other unreadable batch.
pub fn decompress_events(payload: Bytes) -> Bytes {
    let batch = payload.starts_with(&MAGIC).then(|| zstd::decode_all(&*payload).ok());
    batch.flatten().map_or(payload, Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_compressed_if_that_makes_it_smaller() {
        for (events, is_smaller) in [(1, false), (50, true)] {
            let batch = b"\n\x09delivered".repeat(events);
            let stored = compress(batch.clone());
            assert!(stored.len() <= batch.len());
            assert_eq!(stored.len() < batch.len(), is_smaller);
            assert_eq!(decompress_events(stored), batch);
        }
    }
}
