//! Decides who makes a schedule due: nats-server while its stream is small, and otherwise a worker, by the stream's
//! calendar (ADR 74). `jobs/calendar.rs` is the worker's part.

use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::header::NATS_SCHEDULE;
use model::{Class, Timestamp};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::{Lane, Publisher, Stage};

/// The precision of the calendar.
pub(crate) const SLOT: Duration = Duration::from_secs(5);
/// The header with the time of a schedule that is in the calendar.
pub(crate) const CALENDAR_TIME: &str = "Postrider-Due";

/// nats-server times new schedules while their stream is smaller than this. So no more can come due at once.
pub(super) const SMALL_STREAM_BYTES: u64 = 8 << 20;
/// A process asks for the size of a small stream whenever it has added this much.
const ASK_AFTER_BYTES: u64 = 256 << 10;
/// How long a process believes that a stream is still large.
const LARGE_FOR: Duration = Duration::from_secs(1);
/// nats-server fires a schedule in the calendar this much after its time, in case its ticket was removed by hand.
const LAST_RESORT: Duration = Duration::from_secs(30 * 86_400);

/// Who makes a schedule due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timer {
    Server,
    Calendar,
}

/// The size of a deferred stream, as far as this process knows.
#[derive(Debug, Default)]
pub(crate) struct StreamSize(Mutex<Estimate>);

#[derive(Debug, Default)]
struct Estimate {
    reported: u64,
    reported_at: Option<Instant>,
    /// The bytes that this process has added since.
    added: u64,
}

impl Publisher {
    /// The timer for schedules of this many `bytes` that are about to be stored.
    pub(super) async fn timer(&self, lane: &Lane, class: Class, bytes: usize) -> Timer {
        let name = lane.stream(class, Stage::Deferred);
        let Some(size) = self.stream_sizes.get(&name) else {
            return Timer::Server;
        };
        let ask = async {
            let stream = self.jetstream.get_stream(&name).await.ok()?;
            Some(stream.cached_info().state.bytes)
        };
        size.timer(bytes as u64, Box::pin(ask)).await
    }
}

impl StreamSize {
    /// Awaits `ask` only if the estimate is too old. Without an answer, the estimate stays.
    async fn timer(&self, bytes: u64, ask: impl Future<Output = Option<u64>>) -> Timer {
        let mut size = self.0.lock().await;
        let is_old = if size.reported + size.added > SMALL_STREAM_BYTES {
            size.reported_at.is_none_or(|at| at.elapsed() > LARGE_FOR)
        } else {
            size.added + bytes > ASK_AFTER_BYTES
        };
        if is_old {
            let reported = ask.await.unwrap_or(size.reported + size.added);
            *size = Estimate { reported, reported_at: Some(Instant::now()), added: 0 };
        }
        size.added += bytes;
        if size.reported + size.added > SMALL_STREAM_BYTES {
            Timer::Calendar
        } else {
            Timer::Server
        }
    }
}

/// Takes the schedule with these headers away from nats-server's timer. Returns its slot: the first second of a slot
/// that is not before its time.
pub(super) fn move_to_calendar(headers: &mut HeaderMap) -> Option<i64> {
    let at = server_time(headers)?;
    let last_resort = at.checked_add(LAST_RESORT).ok()?;
    headers.insert(CALENDAR_TIME, at.to_string());
    headers.insert(NATS_SCHEDULE, format!("@at {last_resort}"));
    let slots = at.as_millisecond().unsigned_abs().div_ceil(SLOT.as_millis() as u64);
    i64::try_from(slots * SLOT.as_secs()).ok()
}

/// When the schedule with these headers is due.
pub(crate) fn due_at(headers: &HeaderMap) -> Option<Timestamp> {
    calendar_time(headers).or_else(|| server_time(headers))
}

/// When the schedule with these headers is due, if it is in the calendar.
pub(crate) fn calendar_time(headers: &HeaderMap) -> Option<Timestamp> {
    headers.get(CALENDAR_TIME)?.as_str().parse().ok()
}

/// When nats-server fires the schedule with these headers.
pub(crate) fn server_time(headers: &HeaderMap) -> Option<Timestamp> {
    headers.get(NATS_SCHEDULE)?.as_str().strip_prefix("@at ")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;
    use crate::jobs::publish::schedules::schedule_headers;

    #[tokio::test(start_paused = true)]
    async fn the_server_times_only_a_small_stream() {
        let size = StreamSize::default();
        let large = Some(2 * SMALL_STREAM_BYTES);
        assert_eq!(size.timer(ASK_AFTER_BYTES, pending()).await, Timer::Server);
        assert_eq!(size.timer(1, ready(large)).await, Timer::Calendar, "others have filled it");
        assert_eq!(size.timer(SMALL_STREAM_BYTES, pending()).await, Timer::Calendar);
        tokio::time::advance(2 * LARGE_FOR).await;
        assert_eq!(size.timer(1, ready(None)).await, Timer::Calendar);
        tokio::time::advance(2 * LARGE_FOR).await;
        assert_eq!(size.timer(1, ready(Some(0))).await, Timer::Server);
    }

    #[test]
    fn a_schedule_in_the_calendar_keeps_its_time_and_is_never_early() {
        for (millisecond, slot) in [(100_000, 100), (100_001, 105), (104_999, 105)] {
            let at = Timestamp::from_millisecond(millisecond).unwrap();
            let mut headers = schedule_headers(at, "due".to_owned());
            assert_eq!(move_to_calendar(&mut headers), Some(slot));
            assert_eq!(due_at(&headers), Some(at));
            assert_eq!(server_time(&headers), Some(at + LAST_RESORT));
        }
    }
}
