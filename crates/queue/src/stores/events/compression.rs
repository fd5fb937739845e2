//! Compresses batches of events, as soon as all their readers can decompress them (ADR 56).
//!
//! An ingest process of an earlier version would skip a compressed batch, and its events would suppress no address. So
//! batches stay uncompressed while such a process sends heartbeats.

use std::time::Duration;

use async_nats::Client;
use bytes::Bytes;
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::nats::ingest_heartbeat::{READS_COMPRESSED, SUBJECT};

/// The beginning of a Zstandard frame (RFC 8878). No uncompressed batch begins like this.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The fastest of the ordinary levels.
const LEVEL: i32 = 1;
/// The time to hear from all other ingest processes, after the first heartbeat.
const LISTENING_TIME: Duration = Duration::from_secs(3);
/// How long an earlier version counts as running after its last heartbeat. It may only be restarting.
const EARLIER_VERSION_TTL: Duration = Duration::from_secs(60);

/// Compresses the batches of one recorder.
#[derive(Debug, Default)]
pub(super) struct Compression {
    /// From when on batches are compressed. `None` before the first heartbeat.
    begins_at: Mutex<Option<Instant>>,
}

impl Compression {
    /// Follows the heartbeats of ingest processes, for ever.
    pub(super) async fn follow_readers(&self, client: Client) {
        // This fails only if the connection is closed for good.
        if let Ok(mut heartbeats) = client.subscribe(SUBJECT).await {
            while let Some(heartbeat) = heartbeats.next().await {
                self.record_heartbeat(&heartbeat.payload);
            }
        }
        std::future::pending().await
    }

    fn record_heartbeat(&self, heartbeat: &[u8]) {
        let (mut begins_at, now) = (self.begins_at.lock(), Instant::now());
        *begins_at = match heartbeat.ends_with(READS_COMPRESSED.as_bytes()) {
            true => begins_at.or(Some(now + LISTENING_TIME)),
            false => Some(now + EARLIER_VERSION_TTL),
        };
    }

    /// The payload to store for `batch`.
    pub(super) fn compress(&self, batch: Vec<u8>) -> Bytes {
        let is_on = self.begins_at.lock().is_some_and(|at| at <= Instant::now());
        let compressed = is_on.then(|| zstd::bulk::compress(&batch, LEVEL).ok());
        let smaller = compressed.flatten().filter(|frame| frame.len() < batch.len());
        smaller.unwrap_or(batch).into()
    }
}

/// The batch in a message of the EVENTS stream, compressed or not. A damaged payload is returned unchanged, so that its
/// reader reports it like any other unreadable batch.
pub fn decompress_events(payload: Bytes) -> Bytes {
    let batch = payload.starts_with(&MAGIC).then(|| zstd::decode_all(&*payload).ok());
    batch.flatten().map_or(payload, Bytes::from)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_are_compressed_only_while_no_earlier_version_reads() {
        let (compression, batch) = (Compression::default(), b"\n\x09delivered".repeat(50));
        let is_compressed = || {
            let stored = compression.compress(batch.clone());
            assert_eq!(decompress_events(stored.clone()), batch);
            stored.len() < batch.len()
        };
        advance(EARLIER_VERSION_TTL).await;
        assert!(!is_compressed(), "no reader is known");
        compression.record_heartbeat(b"0193e0d5+zstd");
        assert!(!is_compressed(), "there may be others");
        advance(LISTENING_TIME).await;
        assert!(is_compressed());
        compression.record_heartbeat(b"0193e0d6");
        compression.record_heartbeat(b"0193e0d5+zstd");
        advance(LISTENING_TIME).await;
        assert!(!is_compressed());
        advance(EARLIER_VERSION_TTL).await;
        assert!(is_compressed());
    }
}
