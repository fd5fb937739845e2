//! The dashboards show what the simulator's ledger says, for each of two installations in one Prometheus.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::{try_join, try_join_all};
use mailsim::ledger::Outcome;
use model::{Clock as _, SystemClock};
use postrider::local::free_port;
use tests::{Cluster, eventually};
use xtask::observe;

use crate::collector::RealCollector;
use crate::picture::{self, Shown};
use crate::prometheus::{Prometheus, Series};
use crate::{PROGRAM, checkout, demo};

/// Each installation, and the pause between its rounds of mail. So their numbers differ.
const INSTALLATIONS: [(&str, Duration); 2] =
    [("production", Duration::from_secs(1)), ("staging", Duration::from_secs(3))];
const SENDING: Duration = Duration::from_secs(60);
/// Several of OTLP's export intervals.
const PATIENCE: Duration = Duration::from_secs(300);
const TOLERANCE: f64 = 0.05;
const TABLE: &str = "What waits, and why";

#[tokio::test]
async fn the_dashboards_agree_with_the_ledger() -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("make a directory")?;
    compare(dir.path(), [PROGRAM; 2], free_port()?.to_string(), &[""]).await
}

/// One installation sends by gRPC and one by HTTP. Both are also scraped.
#[tokio::test]
#[ignore = "needs a collector, which takes Go: `make interop WHAT=collector`"]
async fn a_real_collector_feeds_the_same_dashboards() -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("make a directory")?;
    let listen = free_port()?.to_string();
    let collector = RealCollector::start(dir.path(), &listen).await?;
    let mut programs = Vec::new();
    for ((name, _), (protocol, url)) in INSTALLATIONS.iter().zip(&collector.endpoints) {
        let program = dir.path().join(name);
        let variables = format!(
            "OTEL_EXPORTER_OTLP_ENDPOINT={url} OTEL_EXPORTER_OTLP_PROTOCOL={protocol} OTEL_RESOURCE_ATTRIBUTES=service.namespace={name}"
        );
        std::fs::write(&program, format!("#!/bin/sh\nexec env {variables} '{PROGRAM}' \"$@\"\n"))?;
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))?;
        programs.push(program.display().to_string());
    }
    compare(dir.path(), [&programs[0], &programs[1]], listen, &["", "/postrider"]).await?;
    collector.stop().await
}

/// Runs both installations. Each is in Prometheus once for each of `suffixes`, under its name with that suffix.
async fn compare(
    dir: &Path,
    programs: [&str; 2],
    listen: String,
    suffixes: &[&str],
) -> anyhow::Result<()> {
    let clusters = try_join_all(programs.map(demo::start)).await?;
    let named: Vec<_> = INSTALLATIONS.iter().map(|(name, _)| *name).zip(&clusters).collect();
    let running = Prometheus::start(dir, listen, &named).await?;
    let prometheus = &running;
    let began = now();
    let watch = async |(name, pause), cluster| {
        let jobs: Vec<String> = suffixes.iter().map(|suffix| format!("{name}{suffix}")).collect();
        // An increase needs a sample from before the first message.
        let ready = || Ok(vec![("Workers ready", "", 2.0), ("Ingests ready", "", 1.0)]);
        try_join_all(jobs.iter().map(|job| shows(prometheus, job, ready))).await?;
        let accepted = demo::send_for(cluster, SENDING, pause).await?;
        let truth = || truth(cluster, &accepted);
        try_join_all(jobs.iter().map(|job| shows(prometheus, job, truth))).await?;
        demo::send_bad_lists(cluster).await?;
        try_join_all(jobs.iter().map(|job| no_panel_is_empty(prometheus, job, began))).await
    };
    try_join(watch(INSTALLATIONS[0], &clusters[0]), watch(INSTALLATIONS[1], &clusters[1])).await?;
    println!("the dashboards as they were: target/observe/*.svg");
    try_join_all(clusters.into_iter().map(Cluster::finish)).await?;
    running.stop().await
}

/// A panel of Overview, the provider of a row in it or "" for all, and the true value.
type Truth = (&'static str, &'static str, f64);

fn truth(cluster: &Cluster, accepted: &[String]) -> anyhow::Result<Vec<Truth>> {
    let ledger = cluster.ledger()?;
    let count = |outcome, provider: &str| {
        let entries = ledger.iter().filter(|entry| entry.outcome == outcome);
        // A refusal because of a blocklist is retried.
        let entries = entries.filter(|entry| !entry.provider.contains("strict"));
        entries.filter(|entry| entry.provider.contains(provider)).count() as f64
    };
    let waiting = |provider: &str| {
        let accepted = accepted.iter().filter(|to| to.contains(&format!("@{provider}")));
        accepted.count() as f64
            - count(Outcome::Accepted, provider)
            - count(Outcome::Rejected, provider)
    };
    Ok(vec![
        ("Total accepted", "", accepted.len() as f64),
        ("Total delivered", "", count(Outcome::Accepted, "")),
        ("Total bounced", "", count(Outcome::Rejected, "")),
        ("Waiting now", "", waiting("")),
        (TABLE, "", waiting("")),
        (TABLE, "yahoo", waiting("yahoo")),
    ])
}

/// Waits until each panel has shown its true value. Mail moves between two samples, so they do this at different times.
async fn shows(
    prometheus: &Prometheus,
    job: &str,
    truth: impl Fn() -> anyhow::Result<Vec<Truth>>,
) -> anyhow::Result<()> {
    let overview = observe::dashboards().swap_remove(0);
    let mut seen = BTreeMap::new();
    let agreeing = eventually("the panels show the truth", PATIENCE, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (title, provider, truth) in truth()? {
            let panel = overview.panels.iter().find(|panel| panel.title == title);
            let query = &panel.context(title)?.queries[0].0;
            let at = now();
            let rows = prometheus.between(job, query, (at, at)).await?;
            let rows =
                rows.iter().filter(|row| provider.is_empty() || row.labels["provider"] == provider);
            let shown: f64 = rows.flat_map(|row| &row.points).map(|(_, value)| value).sum();
            let (is_true, values) = seen.entry((title, provider)).or_insert((false, [0.0; 2]));
            if !*is_true {
                *is_true = (shown - truth).abs() <= truth * TOLERANCE;
                *values = [shown, truth];
            }
        }
        Ok(seen.values().all(|(is_true, _)| *is_true).then_some(()))
    });
    let agreed = agreeing.await;
    println!("{job}, shown and true: {seen:?}");
    agreed
}

/// Waits until every query has had a result, and draws the dashboards.
async fn no_panel_is_empty(prometheus: &Prometheus, job: &str, since: f64) -> anyhow::Result<()> {
    let folder = checkout().join("target/observe");
    std::fs::create_dir_all(&folder).context("make the pictures' folder")?;
    for dashboard in observe::dashboards() {
        let mut panels = Vec::new();
        for panel in &dashboard.panels {
            let mut found = Vec::new();
            for (query, _) in &panel.queries {
                let what = format!("{job}: {} has a result for {query}", panel.title);
                let has_points = |all: &Vec<Series>| all.iter().any(|one| !one.points.is_empty());
                let result = eventually(&what, PATIENCE, async || {
                    Ok(Some(prometheus.between(job, query, (since, now())).await?)
                        .filter(has_points))
                });
                found.push(result.await?);
            }
            panels.push(Shown { panel, found });
        }
        let file = folder.join(format!("{}-{}.svg", job.replace('/', "-"), dashboard.name));
        std::fs::write(file, picture::draw(&dashboard, &panels, (since, now())))?;
    }
    Ok(())
}

/// In seconds, as Prometheus counts.
fn now() -> f64 {
    SystemClock.now().as_millisecond() as f64 / 1000.0
}
