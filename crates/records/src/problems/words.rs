//! Figures and times as the sentences of problems have them.

use model::Timestamp;

/// "1 message", "12 messages".
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// "73 %". It is rounded down, so that only everything is "100 %".
pub fn percent(share: f64) -> String {
    format!("{} %", (share * 100.0).floor())
}

/// "191 MiB", "18.6 GiB".
pub fn size(bytes: u64) -> String {
    match bytes >> 20 {
        mebibytes @ ..1024 => format!("{mebibytes} MiB"),
        mebibytes => format!("{:.1} GiB", mebibytes as f64 / 1024.0),
    }
}

/// "2026-01-31 12:00 UTC".
pub fn time(at: Timestamp) -> String {
    at.strftime("%F %R UTC").to_string()
}

/// `text` with one full stop at its end.
pub fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches('.'))
}
