//! The benchmark's scenarios.

mod burst;
mod campaign;
mod domains;
mod http;
mod idle;
mod ingest;
mod log;
mod newsletter;
mod policies;
mod real;
mod scale;
mod signatures;
mod sources;
mod submission;
mod telemetry;
mod throughput;
mod tracking;
mod webhooks;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::ValueEnum;
use mailsim::config::RawProvider;
use tokio::time::Instant;

use crate::real_mail::Shape;
use crate::report::{BEFORE, Table};

/// The scenarios, in the order they are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// The headline: signed mail to 200 domains over TLS, submitted by SMTP, beside Postfix with OpenDKIM.
    Real,
    /// The same with messages of 100 KB.
    Large,
    /// The same to 1,000 distant sites.
    Far,
    /// The same mail as one newsletter of 50 KB, with values for each recipient.
    Newsletter,
    /// The same mail as a burst by gRPC, with transactional messages in between.
    Campaign,
    /// One nats-server beside Postfix: messages end to end, and what one costs.
    Single,
    /// Submission by SMTP: both systems get the same messages from the same generator.
    Submission,
    /// Three nats-servers beside Postfix.
    Cluster,
    /// 100,000 domains over 2,000 sets of MX hosts, and one domain.
    Domains,
    /// Domains without a TLS policy, with the lookups for DANE and MTA-STS and without.
    Policies,
    /// 100,000 deferred jobs that come due within a minute.
    Burst,
    /// One message at a time, and nothing else to do.
    Idle,
    /// Accepting alone: by stream and by batch, in three sizes.
    Ingest,
    /// Accepting alone: single calls by HTTP and by gRPC.
    Http,
    /// One worker, two and four, against MX hosts far away.
    Scale,
    /// The same mail with DKIM signatures and without.
    Signatures,
    /// The same mail from one source and from a pool of 16.
    Sources,
    /// The same mail without telemetry, and with a collector that takes it, hangs, refuses or is slow.
    Telemetry,
    /// The same mail with the message log and without, and how far the log falls behind.
    Log,
    /// A signed newsletter of 50 KB with 20 links, with open and click tracking and without.
    Tracking,
    /// The same mail with batched webhooks and without, and the time from an event to its webhook.
    Webhooks,
}

impl Scenario {
    /// The scenarios in `wanted`, or all.
    pub(crate) fn all(wanted: &[Self]) -> Vec<Self> {
        let all = Self::value_variants().iter().copied();
        all.filter(|scenario| wanted.is_empty() || wanted.contains(scenario)).collect()
    }

    /// Runs it and adds its rows to `table`.
    pub(crate) async fn run(self, bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
        match self {
            Self::Real => real::run(bench, table).await,
            Self::Large => real::run_with("large mail", Shape::Large, bench, table).await,
            Self::Far => real::run_with("far", Shape::Far, bench, table).await,
            Self::Newsletter => newsletter::run(bench, table).await,
            Self::Campaign => campaign::run(bench, table).await,
            Self::Single => throughput::run(bench, 1, table).await,
            Self::Submission => submission::run(bench, table).await,
            Self::Cluster => throughput::run(bench, 3, table).await,
            Self::Domains => domains::run(bench, table).await,
            Self::Policies => policies::run(bench, table).await,
            Self::Burst => burst::run(bench, table).await,
            Self::Idle => idle::run(bench, table).await,
            Self::Ingest => ingest::run(bench, table).await,
            Self::Http => http::run(bench, table).await,
            Self::Scale => scale::run(bench, table).await,
            Self::Signatures => signatures::run(bench, table).await,
            Self::Sources => sources::run(bench, table).await,
            Self::Telemetry => telemetry::run(bench, table).await,
            Self::Log => log::run(bench, table).await,
            Self::Tracking => tracking::run(bench, table).await,
            Self::Webhooks => webhooks::run(bench, table).await,
        }
    }
}

/// The number of unmeasured messages that open connections and fill caches.
pub(crate) const WARM_UP: usize = 1000;

/// A hundred domains of one provider: one set of MX hosts, as Postfix's one next hop.
pub(crate) const ONE_PROVIDER: &str = "d{100}.p0.bench.example";

/// The settings that all scenarios share.
#[derive(Debug, Clone)]
pub(crate) struct Bench {
    /// Where data and results go.
    pub(crate) dir: PathBuf,
    /// Runs of each scenario.
    pub(crate) runs: usize,
    /// The divisor for the message counts of a full run.
    pub(crate) part: usize,
    /// Whether Postfix is left out.
    pub(crate) alone: bool,
    /// Whether the cluster uses the existing disk rather than an ordered one.
    pub(crate) any_disk: bool,
    /// Another build of Postrider to compare with.
    pub(crate) before: Option<PathBuf>,
}

impl Bench {
    /// The builds of Postrider to measure, each with the name of its rows.
    pub(crate) fn builds(&self) -> anyhow::Result<Vec<(&'static str, PathBuf)>> {
        let before = self.before.clone().map(|program| (BEFORE, program));
        Ok(before.into_iter().chain([("postrider", crate::program()?)]).collect())
    }

    /// Runs `measure` with each build in turns, and returns the results of each build.
    pub(crate) async fn in_turns<T>(
        &self,
        measure: impl AsyncFn(&Self, &Path) -> anyhow::Result<T>,
    ) -> anyhow::Result<BTreeMap<&'static str, Vec<T>>> {
        let mut results = BTreeMap::<_, Vec<T>>::new();
        for _ in 0..self.runs {
            for (system, program) in self.builds()? {
                results.entry(system).or_default().push(measure(self, &program).await?);
            }
        }
        Ok(results)
    }

    /// An empty directory for one run.
    pub(crate) fn fresh(&self) -> anyhow::Result<PathBuf> {
        let dir = self.dir.join("run");
        if dir.exists() {
            std::fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
        }
        std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        dir.canonicalize().with_context(|| format!("find {}", dir.display()))
    }
}

/// Appends a message of `size` bytes to `file`, and returns the sync time in milliseconds.
pub(crate) fn sync_ms(file: &mut File, size: usize) -> anyhow::Result<f64> {
    file.write_all(&vec![b'x'; size]).context("write")?;
    let began = Instant::now();
    file.sync_data().context("sync")?;
    Ok(began.elapsed().as_secs_f64() * 1000.0)
}

/// `count` providers, each with its own set of MX hosts: "p0.bench.example" and all below it, and so on.
pub(crate) fn providers(count: usize) -> Vec<RawProvider> {
    let provider = |number: usize| RawProvider {
        name: format!("p{number}"),
        domains: vec![format!("p{number}.bench.example")],
        mx_hosts: vec![format!("mx.p{number}.bench-hosts.example")],
        ..RawProvider::default()
    };
    (0..count).map(provider).collect()
}
