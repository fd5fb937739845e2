//! Detects that a stream was created again under the same name, because a nats-server lost its data.

use std::time::Duration;

use async_nats::jetstream;
use async_nats::jetstream::stream::Info;

/// How often the watch of a bucket checks whether its stream was recreated.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// When the stream was created, in Unix milliseconds. Seconds are too coarse: a stream can be
/// recreated within the same second.
pub(crate) fn creation_time(stream: &Info) -> i64 {
    let nanoseconds = stream.created.unix_timestamp_nanos();
    i64::try_from(nanoseconds / 1_000_000).unwrap_or_default()
}

/// Resolves when the stream's creation time differs from `created_at`. The client library does not
/// detect this. It resumes after the old stream's last sequence, and receives nothing until the new
/// stream reaches that sequence.
pub(crate) async fn recreated(jetstream: jetstream::Context, stream: String, created_at: i64) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Ok(now) = jetstream.get_stream(&stream).await
            && creation_time(now.cached_info()) != created_at
        {
            return;
        }
    }
}
