//! The viewer's time zone. The script writes its name and its offset into a cookie.

use axum::http::HeaderMap;
use jiff::civil::Date;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use model::Timestamp;

use crate::session::cookie_values;

const COOKIE: &str = "postrider_zone";

#[derive(Debug, Clone)]
pub(crate) struct Zone {
    /// As people and the API read it: "Europe/Berlin", or "+01:00".
    pub(crate) name: String,
    rules: TimeZone,
}

impl Zone {
    /// The zone of a request. Its offset stands in for a name that this machine does not know, and UTC for both.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let values = cookie_values(headers, COOKIE);
        let known = values.flat_map(|value| value.split('|')).find_map(Self::named);
        known.unwrap_or_else(|| Self { name: "UTC".into(), rules: TimeZone::UTC })
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let rules = DateTimeParser::new().parse_time_zone(name).ok()?;
        // A browser that does not know its zone says "Etc/Unknown", which would pass for UTC.
        (!rules.is_unknown()).then(|| Self { name: name.into(), rules })
    }

    pub(crate) fn date(&self, time: Timestamp) -> Date {
        self.rules.to_datetime(time).date()
    }

    /// The first moment of `date`.
    pub(crate) fn midnight(&self, date: Date) -> Timestamp {
        date.to_zoned(self.rules.clone()).map_or(Timestamp::MAX, |start| start.timestamp())
    }

    /// `time` in a `format` of strftime.
    pub(crate) fn format(&self, time: Timestamp, format: &str) -> String {
        self.rules.to_datetime(time).strftime(format).to_string()
    }

    /// Names the zone below a chart of days, and says where they are cut if that is not midnight.
    pub(crate) fn note(&self, now: Timestamp) -> String {
        let name = &self.name;
        match self.rules.to_offset(now).seconds().rem_euclid(3600) / 60 {
            0 => format!("Time zone: {name}."),
            minute => format!(
                "Time zone: {name}. Mail is counted by the hours of UTC, so each day begins at 23:{minute} on the day before."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderValue, header};

    use super::*;

    #[test]
    fn an_offset_stands_in_for_an_unknown_name() {
        let mut headers = HeaderMap::new();
        assert_eq!(Zone::of(&headers).name, "UTC");
        headers.insert(
            header::COOKIE,
            HeaderValue::from_static("a=b; postrider_zone=Asia/Nowhere|+05:30"),
        );
        let note = Zone::of(&headers).note(Timestamp::UNIX_EPOCH);
        assert!(note.contains("+05:30") && note.contains("23:30"), "{note}");
    }

    #[test]
    fn odd_cookies_do_not_lose_the_zone() {
        for line in ["town=Köln; postrider_zone=+01:00", "postrider_zone=Etc/Unknown|+01:00"] {
            let value = HeaderValue::from_bytes(line.as_bytes()).unwrap();
            let headers = HeaderMap::from_iter([(header::COOKIE, value)]);
            assert_eq!(Zone::of(&headers).name, "+01:00", "{line}");
        }
    }
}
