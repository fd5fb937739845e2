//! The alerts about the message log.

use events::metrics::{LOG_GAPS, LOG_LAG, LOG_LIMIT, LOG_REMOVED, LOG_SIZE};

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
            "`message log is at message_log.max_bytes` there: see [PostriderLogIsFull](PostriderLogIsFull.md).",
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
        summary: "The message log has missed events",
        meaning: "Search and statistics lack some mail for good, and other mail keeps an old state. The mail itself was \
             not affected. Every answer about that time names the gap.",
        look: &[
            "`postrider stats` prints the times of the gap.",
            "The events had expired, unless the log of the events service has `event left out of the message log`. Then \
             the database refused one, and PostgreSQL's log says why.",
        ],
        act: &[
            "Raise `nats.event_bytes` or `nats.event_age`, so that the events outlast the next outage of the database.",
        ],
        faults: vec![vec![(series(&LOG_GAPS, "instance=\"a\""), "0x70 1x80")]],
    }
}

pub(super) fn log_is_full() -> Alert {
    let (size, limit) = (of(&LOG_SIZE).max(&[]), of(&LOG_LIMIT).max(&[]));
    let removed = of(&LOG_REMOVED).over("1h").increase(&[]);
    let one = "instance=\"a\"";
    Alert {
        name: "PostriderLogIsFull",
        query: format!("{size} / {limit} > 0.95 or {removed} > 0"),
        after: "5m",
        severity: Severity::Warning,
        summary: "The message log has reached its size limit, or a tenant its share of it",
        meaning: "Kept content and old mail are [removed before their retention ends](../message-log.md#limit-its-size). \
             Counts stay. Mail and webhooks are not affected.",
        look: &[
            "The log of the events service names the tenants: `old data removed to stay within message_log.max_bytes`.",
            "`message log is at message_log.max_bytes` there means that the log waits, because PostgreSQL does not give \
             space back. Look for a backup, a long transaction or an unused replication slot.",
        ],
        act: &[
            "Raise `message_log.max_bytes`, if the database's disk has room.",
            "Keep less: `postrider tenant content TENANT off`, or a shorter `message_log.retention`.",
        ],
        faults: vec![
            vec![(series(&LOG_SIZE, one), "99x150"), (series(&LOG_LIMIT, one), "100x150")],
            vec![(series(&LOG_REMOVED, "instance=\"a\",store=\"content\""), "0+1000x150")],
        ],
    }
}
