//! A real Prometheus, which is scraped and queried at the intervals that Grafana assumes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use postrider::local::Child;
use serde_json::{Value, json};
use tests::{Cluster, PATIENCE, eventually, get};
use tokio::process::Command;
use xtask::observe::MIN_STEP;

use crate::demo::SERVICES;

/// The scrape interval of a data source in Grafana, unless somebody changes it.
const SCRAPE_INTERVAL: &str = "15s";
const STOP: Duration = Duration::from_secs(10);

pub(crate) struct Prometheus {
    listen: String,
    child: Child,
}

/// Labels and values of one series.
pub(crate) struct Series {
    pub(crate) labels: Value,
    /// Each with its time, in seconds.
    pub(crate) points: Vec<(f64, f64)>,
}

impl Prometheus {
    /// Starts it at `listen`. It scrapes each cluster as the job of that name, and accepts remote writes.
    pub(crate) async fn start(
        dir: &Path,
        listen: String,
        clusters: &[(&str, &Cluster)],
    ) -> anyhow::Result<Self> {
        let mut jobs = Vec::new();
        for (job, cluster) in clusters {
            let targets = SERVICES.iter().map(|name| cluster.health_address(name));
            let targets: Vec<String> = targets.collect::<anyhow::Result<_>>()?;
            jobs.push(json!({"job_name": job, "static_configs": [{"targets": targets}]}));
        }
        let config =
            json!({"global": {"scrape_interval": SCRAPE_INTERVAL}, "scrape_configs": jobs});
        let file = dir.join("prometheus.yaml");
        // JSON is YAML.
        std::fs::write(&file, config.to_string()).context("write its configuration")?;
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join("data").display()))
            .arg(format!("--web.listen-address={listen}"))
            .arg("--web.enable-remote-write-receiver");
        let child = Child::start("prometheus", &mut command, &dir.join("prometheus.txt"))?;
        eventually("prometheus is ready", PATIENCE, async || {
            let asked = get(&listen, "/-/ready").await;
            Ok(asked.ok().filter(|(status, _)| *status == 200).map(drop))
        })
        .await?;
        Ok(Self { listen, child })
    }

    /// The result of a dashboard's query for the installation `job` between two times, at five-second steps.
    pub(crate) async fn between(
        &self,
        job: &str,
        query: &str,
        (from, until): (f64, f64),
    ) -> anyhow::Result<Vec<Series>> {
        let from = from.to_string();
        let until = until.to_string();
        let mut question = url::form_urlencoded::Serializer::new(String::new());
        let question = question
            .append_pair("start", &from)
            .append_pair("end", &until)
            .append_pair("step", "5")
            .append_pair("query", &filled_in(query, job))
            .finish();
        let (status, answer) =
            get(&self.listen, &format!("/api/v1/query_range?{question}")).await?;
        ensure!(status == 200, "{query}: {answer}");
        let answer: Value = serde_json::from_str(&answer).context("read the answer")?;
        let found = answer["data"]["result"].as_array().context("no result")?;
        Ok(found.iter().map(series).collect())
    }

    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.child.stop(STOP).await.map(drop)
    }
}

/// The query for the installation `job`, with "all" selected in the other menus.
fn filled_in(query: &str, job: &str) -> String {
    // Grafana takes four times a query's minimum step.
    let query = query.replace("$__rate_interval", &MIN_STEP.replace('1', "4"));
    let query = query.replace("$__range", "3h").replace("${job}", job);
    let variables = ["$provider", "$source", "$tenant"];
    variables.iter().fold(query, |query, name| query.replace(name, ".*"))
}

fn series(found: &Value) -> Series {
    let point = |pair: &Value| {
        let value: f64 = pair[1].as_str()?.parse().ok()?;
        Some((pair[0].as_f64()?, value)).filter(|_| value.is_finite())
    };
    let points = found["values"].as_array().into_iter().flatten();
    Series { labels: found["metric"].clone(), points: points.filter_map(point).collect() }
}
