//! Alerts for processes that are missing, not ready or restarting.

use postrider::health_port::READY;
use telemetry::process::UPTIME;

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Recording, Severity};

/// The readiness of one process of `service`.
fn readiness(service: &str, values: &'static str) -> Recording {
    let labels = format!("service=\"{service}\",instance=\"a\"");
    vec![(series(&READY, &labels), values)]
}

pub(super) fn no_ingest() -> Alert {
    // Every installation that has reported anything within a day needs one.
    let known = of(&READY).over("1d").max_of("last_over_time", &[]);
    let ready = of(&READY).only("service", "ingest").live_sum();
    Alert {
        name: "PostriderNoIngest",
        query: format!("{known} unless {ready} > 0"),
        after: "1m",
        severity: Severity::Critical,
        summary: "No ingest process accepts mail",
        meaning: "Ingest refuses new mail, and clients have to try again later. Without a running ingest, no other problem is reported.",
        look: &[
            "Ask ingest's health port: `curl http://HOST:7925/readyz` says why it refuses mail.",
            "If a process runs, `postrider problems` shows the cause.",
        ],
        act: &[
            "Repair what `/readyz` names. Ingest then accepts mail again within seconds, without a restart.",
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
