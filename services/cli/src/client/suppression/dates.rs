//! Reads dates as other services export them.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

/// Dates and times of day that are not ISO 8601.
const DATES: &[&str] = &["%Y/%m/%d", "%m/%d/%Y", "%d/%m/%Y", "%d.%m.%Y", "%b %d, %Y", "%B %d, %Y"];
const TIMES: &[&str] = &["", " %H:%M", " %H:%M:%S", " %I:%M %p", " %I:%M:%S %p"];
/// A larger number counts milliseconds. As seconds, it would be after the year 5000.
const MAX_SECONDS: i64 = 100_000_000_000;

/// Whether `text` is a way to write that there is no value.
pub(super) fn is_null(text: &str) -> bool {
    let is_zero = text.chars().all(|c| "0-: ".contains(c));
    is_zero || ["null", "none", "nil", "n/a", "\\n"].contains(&text.to_lowercase().as_str())
}

/// The time in `text`. Without a zone it is UTC. `None` also if day and month could be swapped.
pub(super) fn time(text: &str) -> Option<Timestamp> {
    let without_utc = text.trim_end_matches(" UTC");
    let iso_8601 = text.parse().ok();
    iso_8601
        .or_else(|| with_offset(text))
        .or_else(|| rfc_2822(text))
        .or_else(|| unix(text))
        .or_else(|| in_utc(without_utc.parse().ok()?))
        .or_else(|| local(without_utc))
}

/// As Go and Ruby print it: "2026-01-02 03:04:05.678 +0100 CET".
fn with_offset(text: &str) -> Option<Timestamp> {
    let mut words = text.split(' ');
    let date = words.next()?;
    let time = words.next()?;
    let offset = words.next()?;
    format!("{date}T{time}{offset}").parse().ok()
}

fn rfc_2822(text: &str) -> Option<Timestamp> {
    let time = jiff::fmt::rfc2822::parse(&text.replace(" UTC", " GMT"));
    Some(time.ok()?.timestamp())
}

/// Seconds or milliseconds since 1970. Eight digits are a date: 20260102.
fn unix(text: &str) -> Option<Timestamp> {
    let whole = text.split_once('.').map_or(text, |(whole, _)| whole);
    match whole.parse().ok().filter(|_| whole.len() > 8)? {
        seconds @ ..MAX_SECONDS => Timestamp::from_second(seconds).ok(),
        milliseconds => Timestamp::from_millisecond(milliseconds).ok(),
    }
}

/// The time, if all formats that fit agree on it.
fn local(text: &str) -> Option<Timestamp> {
    let read = |format: String| {
        let parsed = strtime::parse(format, text).ok()?;
        let date: Date = parsed.to_date().ok().filter(|date| date.year() >= 1970)?;
        Some(date.to_datetime(parsed.to_time().unwrap_or_default()))
    };
    let with_times = |date| TIMES.iter().map(move |time| format!("{date}{time}"));
    let mut readings = DATES.iter().flat_map(with_times).filter_map(read);
    let first = readings.next()?;
    readings.all(|other| other == first).then(|| in_utc(first))?
}

fn in_utc(time: DateTime) -> Option<Timestamp> {
    Some(time.to_zoned(TimeZone::UTC).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_services_write_them() {
        let expected: Timestamp = "2026-01-22T15:04:00Z".parse().unwrap();
        for text in [
            "2026-01-22 15:04:00 +0000 UTC",
            "2026-01-22 16:04:00.000000 +0100 CET",
            "2026-01-22 10:04:00 -0500",
            "2026-01-22 15:04:00+00",
            "2026-01-22 15:04:00",
            "2026-01-22 15:04:00 UTC",
            "Thu, 22 Jan 2026 15:04:00 UTC",
            "1769094240",
            "1769094240.0",
            "1769094240000",
            "2026/01/22 15:04",
            "1/22/2026 3:04 PM",
            "22/01/2026 15:04:00",
            "22.01.2026 15:04",
            "January 22, 2026 3:04 pm",
        ] {
            assert_eq!(time(text), Some(expected), "{text}");
        }
        let midnight = "2026-01-22T00:00:00Z".parse().ok();
        for text in ["2026-01-22", "20260122", "Jan 22, 2026"] {
            assert_eq!(time(text), midnight, "{text}");
        }
        for text in ["1/2/2026", "1/22/26", "2026", "yesterday"] {
            assert_eq!(time(text), None, "{text}");
        }
    }
}
