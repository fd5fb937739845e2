//! Corrects the clock of this machine with the time of the nats-server.
//!
//! The lifetime of a message begins on one machine and ends on another. A worker whose clock is two
//! hours fast would expire mail without an attempt. A slow clock would retry deferred mail at once.
//! So all processes use the queue's clock, which they can all read.

use std::time::Duration;

use async_nats::Client;
use jiff::SignedDuration;
use model::{SystemClock, Timestamp};
use serde::Deserialize;
use tokio::time::Instant;

use super::timeout::with_timeout;
use crate::QueueError;

/// How often the clocks are compared.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the system time is checked for a jump. The monotonic clock is used after a jump, but it
/// is wrong itself if the machine was suspended.
const JUMP_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The server reads its clock at some point during the request, so this limits the error.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Clocks that are set by NTP differ by less.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(2);

/// The part of a stream's description that matters here.
#[derive(Deserialize)]
struct StreamInfo {
    /// The server's time when it responded. Missing if the response is an error.
    ts: Option<Timestamp>,
}

/// Compares the clocks periodically, and after a jump of the system time. Runs forever.
pub(crate) async fn keep(client: Client, stream: &str) {
    let mut compared = Instant::now();
    loop {
        tokio::time::sleep(JUMP_CHECK_INTERVAL).await;
        if SystemClock.has_jumped() || compared.elapsed() >= COMPARE_INTERVAL {
            compare(&client, stream).await;
            compared = Instant::now();
        }
    }
}

/// Compares the clocks once, and updates the correction of the local clock. Changes nothing if the
/// server does not respond.
pub(crate) async fn compare(client: &Client, stream: &str) {
    let asked = with_timeout(REQUEST_TIMEOUT, difference(client, stream)).await;
    let correction = match asked.flatten() {
        Ok(correction) => correction,
        Err(error) => return tracing::debug!(%error, "time of the nats-server not known"),
    };
    let last = SystemClock.correct(correction);
    if (correction - last).abs() <= TOLERANCE {
        return;
    }
    if correction.is_zero() {
        tracing::info!("this machine's clock agrees with the nats-server's again");
    } else {
        let (wrong_by, direction) = if correction.is_negative() {
            (correction.unsigned_abs(), "ahead")
        } else {
            (correction.unsigned_abs(), "behind")
        };
        tracing::warn!(
            ?wrong_by,
            direction,
            "this machine's clock is wrong, using the nats-server's: check NTP on both"
        );
    }
}

/// The offset to add to this machine's clock. Zero if it is within [`TOLERANCE`].
pub(crate) async fn difference(
    client: &Client,
    stream: &str,
) -> Result<SignedDuration, QueueError> {
    let asked = Instant::now();
    let theirs = server_time(client, stream).await?;
    let correction = correction(theirs, SystemClock.uncorrected(), asked.elapsed());
    correction
        .ok_or_else(|| QueueError::TimedOut("the time of the nats-server came too late".into()))
}

/// Converts a time from the client library's type.
pub(crate) fn timestamp(time: time::OffsetDateTime) -> Result<Timestamp, QueueError> {
    Timestamp::from_nanosecond(time.unix_timestamp_nanos()).map_err(QueueError::from_request)
}

/// Reads the server's time from the description of `stream`, which can be any existing stream.
async fn server_time(client: &Client, stream: &str) -> Result<Timestamp, QueueError> {
    let subject = format!("$JS.API.STREAM.INFO.{stream}");
    let answer = client.request(subject, "".into()).await;
    let answer = answer.map_err(QueueError::from_request)?;
    let info: StreamInfo =
        serde_json::from_slice(&answer.payload).map_err(QueueError::from_request)?;
    let missing = || QueueError::Refused(format!("the stream {stream} is not available").into());
    info.ts.ok_or_else(missing)
}

/// The offset to add to the local clock, or zero if it is within [`TOLERANCE`]. The request that
/// returned `theirs` took `round_trip`, and ended at `ours`.
///
/// Returns `None` if the response is too old to be useful. A timeout does not rule that out: a
/// paused process finds the response waiting when it resumes.
fn correction(theirs: Timestamp, ours: Timestamp, round_trip: Duration) -> Option<SignedDuration> {
    if round_trip > REQUEST_TIMEOUT {
        return None;
    }
    let way_back = SignedDuration::try_from(round_trip / 2).unwrap_or_default();
    let off = ours.duration_until(theirs) + way_back;
    if off.abs() <= TOLERANCE {
        return Some(SignedDuration::ZERO);
    }
    Some(off)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_is_wrong_is_corrected() {
        let at = |seconds: i64| Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        for (theirs, expected) in [(0, 0), (2, 0), (-1, 0), (7200, 7200), (-7200, -7200), (4, 4)] {
            let off = correction(at(theirs), at(0), Duration::ZERO);
            assert_eq!(off, Some(SignedDuration::from_secs(expected)), "{theirs}");
        }
        // The server is assumed to read its clock halfway through the request.
        let off = correction(at(3600), at(1), Duration::from_secs(1));
        assert_eq!(off, Some(SignedDuration::from_millis(3_599_500)));
        // The server answered at once, and this process was paused before it read the answer.
        assert_eq!(correction(at(0), at(12), Duration::from_secs(12)), None);
    }
}
