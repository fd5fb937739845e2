//! Alerts for processes that are missing, not ready or restarting.

use postrider::health_port::READY;
use telemetry::process::UPTIME;

use super::series;
use crate::observe::query::{Series, of};
use crate::observe::rules::{Alert, Recording, Severity};

/// Installations that have reported `expected` within a day, and have no ready process of `service`.
fn none_ready(service: &str, expected: Series) -> String {
    let known = expected.over("1d").max_of("last_over_time", &[]);
    let ready = of(&READY).only("service", service).live_sum();
    format!("{known} unless {ready} > 0")
}

/// The readiness of one process of `service`.
fn readiness(service: &str, values: &'static str) -> Recording {
    let labels = format!("service=\"{service}\",instance=\"a\"");
    vec![(series(&READY, &labels), values)]
}

pub(super) fn no_worker() -> Alert {
    Alert {
        name: "PostriderNoWorker",
        query: none_ready("delivery", of(&READY)),
        after: "1m",
        severity: Severity::Critical,
        summary: "No worker can send mail",
        meaning: "Ingest accepts and stores mail, but no mail is sent. No mail is lost.",
        look: &[
            "Are workers running? If not, their last log lines say why they ended.",
            "Ask a worker's health port: `curl http://HOST:7925/readyz` says why it cannot work.",
            "If it names the nats-server: is the server running, and can workers reach it? `postrider doctor` on the \
             worker's machine checks both.",
        ],
        act: &[
            "Start workers, or start the nats-server again. Workers continue by themselves when they can reach it.",
            "If you removed or renamed the installation, silence its `job` for a day. Then the alert ends.",
        ],
        faults: vec![
            readiness("delivery", "1x5 0x150"),
            // Killed four minutes ago, without a last report.
            readiness("delivery", "1x116"),
            // Never started.
            readiness("ingest", "1x150"),
        ],
    }
}

pub(super) fn no_ingest() -> Alert {
    Alert {
        name: "PostriderNoIngest",
        query: none_ready("ingest", of(&READY)),
        after: "1m",
        severity: Severity::Critical,
        summary: "No ingest process accepts mail",
        meaning: "Ingest refuses new mail, and clients have to try again later. Mail that was accepted before is still sent.",
        look: &[
            "Ask ingest's health port: `curl http://HOST:7925/readyz` says why it refuses mail.",
            "If storage is full, see [PostriderStorageFills](PostriderStorageFills.md).",
            "If a nats-server does not sync to disk or cannot write, the log of ingest names the server.",
        ],
        act: &[
            "Repair what `/readyz` names. Ingest then accepts mail again within seconds, without a restart.",
            "If a nats-server's disk was full, make room and then restart that nats-server.",
            "If you removed or renamed the installation, silence its `job` for a day. Then the alert ends.",
        ],
        faults: vec![
            readiness("ingest", "1x5 0x150"),
            // Killed four minutes ago, without a last report.
            readiness("ingest", "1x116"),
            // Never started.
            readiness("delivery", "1x150"),
        ],
    }
}

pub(super) fn no_feedback() -> Alert {
    Alert {
        name: "PostriderNoFeedback",
        // The service is optional, so only installations that have run it are expected to.
        query: none_ready("feedback", of(&READY).only("service", "feedback")),
        after: "5m",
        severity: Severity::Warning,
        summary: "No feedback process is ready",
        meaning: "Late bounces, complaints and unsubscribes are not recorded, so mail still goes to these recipients.",
        look: &[
            "Is `postrider feedback` running? If not, its last log lines say why it ended.",
            "Ask its health port: `curl http://HOST:7925/readyz` says why it cannot work.",
        ],
        act: &[
            "Start the process, or repair what `/readyz` names.",
            "If you removed the service on purpose, silence the alert for a day. Then it ends.",
        ],
        faults: vec![readiness("feedback", "0x150"), readiness("feedback", "1x100")],
    }
}

pub(super) fn no_events() -> Alert {
    Alert {
        name: "PostriderNoEventsService",
        // The service is optional, so only installations that have run it are expected to.
        query: none_ready("events", of(&READY).only("service", "events")),
        after: "5m",
        severity: Severity::Warning,
        summary: "No process of the events service is ready",
        meaning: "No webhook is sent, and the message log is not written. Mail is not affected. The service catches up when it runs again, as far as \
             [events are kept](../observe.md#how-long-events-are-kept).",
        look: &[
            "Is `postrider events-service` running? If not, its last log lines say why it ended.",
            "Ask its health port: `curl http://HOST:7925/readyz` says why it cannot work.",
        ],
        act: &[
            "Start the process, or repair what `/readyz` names.",
            "If you removed the service on purpose, silence the alert for a day. Then it ends.",
        ],
        faults: vec![readiness("events", "0x150"), readiness("events", "1x100")],
    }
}

pub(super) fn no_metrics() -> Alert {
    Alert {
        name: "PostriderNoMetrics",
        query: format!("absent({})", of(&READY).now()),
        after: "5m",
        severity: Severity::Critical,
        summary: "Prometheus has no metrics of any Postrider process",
        meaning: "All processes are down, or their metrics do not arrive. In that case no other alert can tell you of a \
             problem.",
        look: &[
            "Does a process answer `curl http://HOST:7925/metrics`?",
            "By scrape: Prometheus's page Targets shows the error. `health.listen` is on loopback by default.",
            "Over OTLP: look at the collector's log, and check that `telemetry.otlp_signals` contains `metrics`.",
        ],
        act: &["Start the processes, or correct the scrape configuration or the collector."],
        // Any other installation would end it, so it has a test of its own.
        faults: vec![],
    }
}

pub(super) fn process_is_down() -> Alert {
    // Prometheus creates `up` for every target. Ours are those in jobs that have had this metric.
    let ours = of(&READY).over("1d");
    Alert {
        name: "PostriderProcessDown",
        query: format!("up == 0 and on (job) last_over_time({})", ours.range("")),
        after: "5m",
        severity: Severity::Warning,
        summary: "Prometheus cannot reach {{ $labels.instance }}",
        meaning: "A process has ended, or its machine is down. Without a worker, its source address sends no mail. \
             Without the only feedback process, bounces and complaints do not arrive. This alert needs scraping: \
             over OTLP, Prometheus has no list of the processes that should run.",
        look: &[
            "Does the process run? If not, its last log lines say why it ended.",
            "If it runs, does it answer `curl http://HOST:7925/livez`? If another process has its health port, its log \
             says so. Give it another `health.listen`.",
        ],
        act: &[
            "Start the process again. If you removed it on purpose, remove it from Prometheus's targets, too.",
        ],
        faults: vec![vec![
            ("up{instance=\"a\"}".to_owned(), "1x5 0x150"),
            (series(&READY, "service=\"feedback\",instance=\"a\""), "1x5"),
        ]],
    }
}

pub(super) fn process_restarts() -> Alert {
    let restarts = of(&UPTIME).over("30m").max_of("resets", &["instance"]);
    // Other programs have a metric of this name, too.
    let ours = of(&READY).over("30m").max_of("last_over_time", &["instance"]);
    let uptime = (series(&UPTIME, "instance=\"a\""), "0+60x100 0+60x4 0+60x4 0+60x4 0+60x4");
    Alert {
        name: "PostriderRestarts",
        query: format!("{restarts} > 2 and {ours}"),
        after: "0m",
        severity: Severity::Warning,
        summary: "{{ $labels.instance }} was restarted several times in half an hour",
        meaning: "A process crashes again and again. Other processes do its work in the meantime.",
        look: &[
            "The last lines of its log before each end.",
            "Did the system kill it because memory was low? Then the system's log says `oom-kill`.",
        ],
        act: &[
            "Correct what the log names. If memory is low, lower `delivery.window_bytes` or `ingest.memory`.",
        ],
        faults: vec![[vec![uptime], readiness("delivery", "1x150")].concat()],
    }
}
