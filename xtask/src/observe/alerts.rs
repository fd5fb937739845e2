//! The alerts, with the text of their runbooks.
//!
//! Two of them pass on the list of problems (ADR 78). The others are for what a dead installation cannot report, and for
//! a trend that needs Prometheus's memory.

mod processes;

use control::metrics::PROBLEMS;
use delivery::metrics::OUTCOMES;
use telemetry::Metric;

use super::query::of;
use super::rules::{Alert, Severity};

/// Every alert, the most urgent first.
pub(crate) fn alerts() -> Vec<Alert> {
    vec![
        processes::no_ingest(),
        processes::no_metrics(),
        critical_problem(),
        warning(),
        processes::process_is_down(),
        provider_defers(),
        processes::process_restarts(),
    ]
}

/// A series of `metric` with these labels.
pub(crate) fn series(metric: &Metric, labels: &str) -> String {
    format!("{}{{{labels}}}", metric.prometheus_name())
}

/// The series of one kind of problem.
pub(crate) fn problem(kind: &str, severity: &str) -> String {
    series(&PROBLEMS, &format!("kind=\"{kind}\",severity=\"{severity}\""))
}

fn critical_problem() -> Alert {
    Alert {
        name: "PostriderCriticalProblem",
        query: format!("{} > 0", of(&PROBLEMS).only("severity", "critical").max(&["kind"])),
        // A problem is listed only after its cause has lasted.
        after: "0m",
        severity: Severity::Critical,
        summary: "Postrider has the problem {{ $labels.kind }}; `postrider problems` says what to do",
        meaning: "Mail is refused, held back or lost. The label `kind` names [the problem](problems.md).",
        look: &[
            "`postrider problems`, with the admin key, shows the cause and whom it concerns. So do `postrider doctor` and \
             the console's Overview.",
        ],
        act: &["Do what the problem says. It ends by itself when its cause is gone."],
        faults: vec![vec![(problem("disk_full", "critical"), "0x5 1x150")]],
    }
}

fn warning() -> Alert {
    Alert {
        name: "PostriderWarning",
        query: format!("{} > 0", of(&PROBLEMS).only("severity", "warning").max(&["kind"])),
        after: "5m",
        severity: Severity::Warning,
        meaning: "Something harms mail, or will stop it soon. The label `kind` names [the problem](problems.md).",
        faults: vec![vec![(problem("disk_fills", "warning"), "0x5 1x150")]],
        ..critical_problem()
    }
}

fn provider_defers() -> Alert {
    let share = |window| {
        let all = of(&OUTCOMES).over(window);
        let deferred = all.clone().only("outcome", "deferred");
        format!("{} / {}", deferred.rate(&["provider"]), all.rate(&["provider"]))
    };
    let now = share("15m");
    let usual = share("1d");
    let deferrals = of(&OUTCOMES).only("outcome", "deferred").over("15m");
    let deferrals = deferrals.increase(&["provider"]);
    let google = |outcome: &str, values| {
        let labels = format!("provider=\"google\",class=\"bulk\",outcome=\"{outcome}\"");
        (series(&OUTCOMES, &labels), values)
    };
    Alert {
        name: "PostriderProviderDefers",
        // Greylisting alone defers half of all attempts, so the fixed threshold is above that.
        query: format!(
            "(({now}) > 0.2 and ({now}) > 3 * ({usual})) or (({now}) > 0.6 and {deferrals} > 20)"
        ),
        after: "15m",
        severity: Severity::Warning,
        summary: "{{ $labels.provider }} defers most mail, or far more than usual",
        meaning: "One provider accepts our mail late or not at all: it defers over 60 % of the attempts, or over 20 % \
             and three times its daily mean. Mail to other providers is not delayed.",
        look: &[
            "`postrider top` shows the provider's last reply.",
            "Dashboard Providers: what is the reason? `rate_limited`: we send too fast. `reputation`: the provider \
             distrusts our address or domain. `connect`, `timeout`, `remote_system`: the provider has a technical \
             problem.",
            "`postrider events --kind deferred --since 1h`, with a tenant's API key, shows the provider's replies. \
             `postrider classify replies` explains them.",
        ],
        act: &[
            "`rate_limited`: `postrider limit list` shows what was learned. If learning is off, lower the limits with `postrider limit set`.",
            "`reputation`: hold this provider's mail back with `postrider suspend --provider P --for 2h --reason TEXT`, and check which tenants have many complaints and bounces.",
            "Technical problem: wait. Postrider retries the mail by itself.",
        ],
        faults: vec![
            vec![google("delivered", "0+100x94 9400+10x60"), google("deferred", "0+1x94 94+90x60")],
            // A rise that stays below the fixed threshold.
            vec![google("delivered", "0+100x90 9000+60x60"), google("deferred", "0+0x90 0+40x60")],
            // From the first day.
            vec![google("delivered", "0x150"), google("deferred", "0+10x150")],
        ],
    }
}
