//! A real collector, with the configuration that the docs recommend.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use postrider::local::{Child, free_port};
use tests::{Collector, PATIENCE, Setup, eventually, greylisted_once, traced};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::{PROGRAM, checkout};

const STOP: Duration = Duration::from_secs(10);

pub(crate) struct RealCollector {
    /// Each protocol with its URL.
    pub(crate) endpoints: [(&'static str, String); 2],
    /// Where it sends traces.
    traces: Collector,
    child: Child,
}

impl RealCollector {
    /// Starts a collector that writes metrics to the Prometheus at the address `prometheus`.
    pub(crate) async fn start(dir: &Path, prometheus: &str) -> anyhow::Result<Self> {
        let (traces, url) = Collector::start().await?;
        let grpc = free_port()?.to_string();
        let http = free_port()?.to_string();
        let mut command = Command::new(checkout().join(".tools/bin/otelcol"));
        command
            .arg("--config")
            .arg(format!("file:{}", checkout().join("deploy/otel-collector.yaml").display()))
            .arg("--set=service.telemetry.metrics.level=none")
            .envs([
                ("OTLP_GRPC_LISTEN", &*grpc),
                ("OTLP_HTTP_LISTEN", &*http),
                ("PROMETHEUS", prometheus),
                ("TRACES", &*url),
            ]);
        let said = dir.join("otelcol.txt");
        let child = Child::start("otelcol", &mut command, &said);
        let mut child = child.context("`deploy/tools.sh collector` builds it")?;
        eventually("the collector listens", PATIENCE, async || {
            ensure!(!child.has_ended(), "{}", std::fs::read_to_string(&said)?);
            Ok(TcpStream::connect(&http).await.ok().map(drop))
        })
        .await?;
        let endpoints = [("grpc", grpc), ("http/protobuf", http)];
        let endpoints =
            endpoints.map(|(protocol, address)| (protocol, format!("http://{address}")));
        Ok(Self { endpoints, traces, child })
    }

    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.child.stop(STOP).await.map(drop)
    }
}

#[tokio::test]
#[ignore = "needs a collector, which takes Go: `make interop WHAT=collector`"]
async fn a_real_collector_receives_one_trace() -> anyhow::Result<()> {
    for protocol in 0..2 {
        let dir = tempfile::tempdir().context("make a directory")?;
        let real = RealCollector::start(dir.path(), "unused").await?;
        let (protocol, url) = &real.endpoints[protocol];
        let setup = traced(Setup::new(PROGRAM).with_cluster_lanes(), url);
        let setup = setup.configured(|config| config.telemetry.otlp_protocol = (*protocol).into());
        let cluster = setup.start_with(1).await?;
        greylisted_once(&cluster, &real.traces).await?;
        cluster.finish().await?;
        real.stop().await?;
    }
    Ok(())
}
