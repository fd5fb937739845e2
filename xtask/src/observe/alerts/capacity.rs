//! Alerts for what fills up, falls behind or expires.

use ingest::metrics::{
    CERTIFICATE_VALIDITY, DEGRADED_DOMAINS, READER_LAG, READER_LOSING, REDIS_USAGE, STREAM_USAGE,
};

use super::series;
use crate::observe::query::{ROLLING_STREAMS, of};
use crate::observe::rules::{Alert, Severity};

pub(super) fn events_are_lost() -> Alert {
    Alert {
        name: "PostriderEventsLost",
        query: format!(
            "{} > 0",
            of(&READER_LOSING).over("30m").max_of("max_over_time", &["reader"])
        ),
        after: "0m",
        severity: Severity::Critical,
        summary: "The reader {{ $labels.reader }} loses events",
        meaning: "Events were removed before this reader applied them. Mail is still sent. If the reader is `timelines`, \
             `postrider status` lacks these events. If it is `suppressions`, their dead addresses and complaints are not suppressed. \
             If it is `webhooks`, applications do not get them.",
        look: &[
            "Dashboard Queue and brokers: since when does the reader lag, and how far back do events go?",
            "See [PostriderReaderLags](PostriderReaderLags.md) for the cause.",
        ],
        act: &[
            "Raise `nats.event_bytes` to gain time, and repair the reader. The lost events cannot be restored.",
        ],
        faults: vec![vec![(series(&READER_LOSING, "reader=\"suppressions\""), "0x110 1 0x40")]],
    }
}

pub(super) fn stream_fills() -> Alert {
    Alert {
        name: "PostriderStreamFills",
        query: format!(
            "{} > 0.8",
            of(&STREAM_USAGE).except("stream", ROLLING_STREAMS).max(&["stream"])
        ),
        after: "5m",
        severity: Severity::Warning,
        summary: "The stream {{ $labels.stream }} is over 80 % full",
        meaning: "A full stream refuses new entries: incoming bounces and \
             complaints (`REPORTS`), or failures for bounce mail (`FAILURES`). Nothing that it holds is lost.",
        look: &[
            "[The queue](../queue.md#streams) says what each stream holds, and who reads it.",
            "`REPORTS`: is `postrider feedback` running? `FAILURES`: does the log of ingest say why bounce mail is not sent?",
        ],
        act: &["Start or add the processes that read the stream.", "Raise `nats.event_bytes`."],
        faults: vec![vec![(series(&STREAM_USAGE, "stream=\"REPORTS\""), "0.9x150")]],
    }
}

pub(super) fn redis_fills() -> Alert {
    Alert {
        name: "PostriderRedisFills",
        query: format!("{} > 0.8", of(&REDIS_USAGE).max(&[])),
        after: "5m",
        severity: Severity::Warning,
        summary: "Redis uses over 80 % of its memory",
        meaning: "While Redis is full, mail is still sent. But `postrider status` does not know new messages, and a \
             crash or a repeated call can send a message twice.",
        look: &[
            "Dashboard Queue and brokers: does the memory still grow? It levels off after `redis.retention` of steady traffic.",
        ],
        act: &[
            "Raise `maxmemory` of Redis, or give its machine more memory. Do not turn on eviction.",
            "Or shorten `redis.retention`. This applies to new messages, so memory falls slowly.",
        ],
        faults: vec![vec![(series(&REDIS_USAGE, ""), "0.85x150")]],
    }
}

pub(super) fn reader_lags() -> Alert {
    Alert {
        name: "PostriderReaderLags",
        query: format!("{} > 600", of(&READER_LAG).max(&["reader"])),
        after: "5m",
        severity: Severity::Warning,
        summary: "The reader {{ $labels.reader }} is over 10 minutes behind the events",
        meaning: "What this reader makes of events is late, such as message histories or new suppressions. Nothing is lost \
             until the lag reaches the age of the oldest stored event.",
        look: &[
            "Dashboard Queue and brokers: compare the lag with how far back events go.",
            "`timelines` and `suppressions` run in ingest, whose log says why they fail. `timelines` needs Redis.",
            "`webhooks` runs in `postrider events-service`.",
            "`nats consumer info EVENTS READER` shows whether any process pulls from it.",
        ],
        act: &[
            "Start the service that the reader belongs to, or repair what its log names. It then catches up by itself.",
            "If you no longer run that service, remove its reader: `nats consumer rm EVENTS READER`.",
        ],
        faults: vec![vec![(series(&READER_LAG, "reader=\"timelines\""), "0+60x150")]],
    }
}

pub(super) fn certificate_expires() -> Alert {
    Alert {
        name: "PostriderCertificateExpires",
        query: format!("{} < 14 * 86400", of(&CERTIFICATE_VALIDITY).min(&["instance"])),
        after: "15m",
        severity: Severity::Warning,
        summary: "The TLS certificate of {{ $labels.instance }} expires within 14 days, or has expired",
        meaning: "After it has expired, clients that check it cannot submit mail.",
        look: &[
            "`postrider doctor` on that machine names the file and the days that are left.",
            "If the file is new, search the log of ingest for `new certificate cannot be used`.",
        ],
        act: &[
            "Renew the files in `ingest.tls`. Ingest reads them again within seconds, without a restart.",
        ],
        faults: vec![vec![(series(&CERTIFICATE_VALIDITY, "instance=\"a\""), "864000-60x150")]],
    }
}

pub(super) fn domain_is_degraded() -> Alert {
    Alert {
        name: "PostriderDomainDegraded",
        query: format!("{} > 0", of(&DEGRADED_DOMAINS).max(&["tenant"])),
        after: "30m",
        severity: Severity::Warning,
        summary: "A sending domain of {{ $labels.tenant }} has missing or wrong DNS records",
        meaning: "The domain was verified before. Its mail may now fail SPF, DKIM or DMARC, and be refused or filed as spam.",
        look: &[
            "`postrider domain list` shows the domains and their states.",
            "`postrider domain verify DOMAIN` names the records to correct.",
        ],
        act: &[
            "Have the domain's owner correct the records, and verify it again. Remove a domain that is no longer used.",
        ],
        faults: vec![vec![(series(&DEGRADED_DOMAINS, "tenant=\"acme\""), "1x150")]],
    }
}
