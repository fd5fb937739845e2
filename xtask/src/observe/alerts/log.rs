//! The alerts about the message log.

use events::metrics::{LOG_GAPS, LOG_LAG};

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

pub(super) fn log_is_behind() -> Alert {
    Alert {
        name: "PostriderLogIsBehind",
        query: format!("{} > 300", of(&LOG_LAG).min(&[])),
        after: "5m",
        severity: Severity::Warning,
        summary: "The message log is over 5 minutes behind",
        meaning: "Search and statistics lack recent mail. Mail and webhooks are not affected. The log catches up by \
             itself, as far as [events are kept](../observe.md#how-long-events-are-kept). After that it has a gap.",
        look: &[
            "The log of the events service says why: `message log not written, trying again`.",
            "If there is no such line, the database is too slow. Is its disk or its CPU fully used?",
        ],
        act: &[
            "Start the database, free its disk, or correct `message_log.url`.",
            "If the repair takes long, raise `nats.event_bytes`, so that no event expires in the meantime.",
            "If the database is too slow, give it more memory, or lower `message_log.retention`.",
        ],
        faults: vec![vec![(series(&LOG_LAG, "instance=\"a\""), "0+60x150")]],
    }
}

pub(super) fn log_has_a_gap() -> Alert {
    Alert {
        name: "PostriderLogHasGap",
        query: format!("{} > 0", of(&LOG_GAPS).over("1h").increase(&[])),
        after: "0m",
        severity: Severity::Warning,
        summary: "Events expired before they were written to the message log",
        meaning: "Search and statistics lack some mail for good, and other mail keeps an old state. The mail itself was \
             not affected. Every answer about that time names the gap.",
        look: &["`postrider stats` prints the times of the gap."],
        act: &[
            "Raise `nats.event_bytes` or `nats.event_age`, so that the events outlast the next outage of the database.",
        ],
        faults: vec![vec![(series(&LOG_GAPS, "instance=\"a\""), "0x70 1x80")]],
    }
}
