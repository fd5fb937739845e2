//! A large backlog for a stopped provider costs little. The worker's memory stays bounded, and mail
//! to other providers keeps 90 % of its rate.
//!
//! Only `make proof` runs this measurement. `POSTRIDER_BACKLOG_MESSAGES` sets the size of the
//! backlog. `POSTRIDER_BACKLOG_PROVIDER` sets how the provider has stopped: "hang" accepts
//! connections and never greets, "refuse" accepts none, and "421" greets with that code.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use mailsim::config::{RawDownWindow, RawProvider};
use postrider::config::RawConfig;
use tests::meter::{self, median};
use tests::{Cluster, Setup, backlog, number, provider};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

use crate::PROGRAM;
use crate::support::{broker, speed};

const WORKER: &str = "worker-1";
const READY: [&str; 2] = ["T-", "B-"];
const DEFERRED: [&str; 2] = ["DT-", "DB-"];
/// A hundred domains of four providers.
const OTHERS: &str = "d{100}.p{4}.example";
/// The worker's memory limit in MiB, whatever the backlog.
const MEMORY: f64 = 256.0;
const TIMEOUT: Duration = Duration::from_secs(3600);

/// The number of runs that measure the rate of other mail in each cluster, and their messages.
const RUNS: usize = 21;
const MESSAGES: usize = 5000;
/// How long the backlog is observed, and how often.
const WAIT: Duration = Duration::from_secs(300);
const LOOK: Duration = Duration::from_secs(30);
/// The allowed variation in CPU seconds per minute: the idle use plus a margin.
const CPU_TOLERANCE: f64 = 3.0;
/// The part of an empty queue's rate that others keep.
const RATE_KEPT: f64 = 0.9;

#[tokio::test]
#[ignore = "measures for minutes: make proof"]
async fn a_backlog_costs_little() -> anyhow::Result<()> {
    let backlog = backlog();
    let stopped: String = number("POSTRIDER_BACKLOG_PROVIDER").unwrap_or_else(|| "hang".into());
    let stopped = stopped_provider(&stopped)?;
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .tenant("globex")
        .configured(|config| *config = world(stopped))
        // The nats-server is busy removing the postponed jobs.
        .allowing("job leases not confirmed by the nats-server");
    let (mut cluster, quiet) = setup.start_pair(1).await?;
    let mut watch = Watch::new(&cluster)?;
    for warm in [&cluster, &quiet] {
        rate(warm).await?;
    }

    let (passing, during) = watch.passing(&cluster, backlog).await?;
    let (early, late) = watch.waiting(&cluster).await?;
    let (behind, empty) = by_turns(&cluster, &quiet).await?;
    let peak = meter::peak_mib(watch.worker()?)?;

    println!("passed the window once: {passing:.1?}");
    println!("worker, at most: {peak:.0} MiB");
    println!(
        "others: {behind:.0} messages/s while the backlog waits, {empty:.0} beside it without: {:.0} %",
        behind / empty * 100.0
    );
    if let Some(during) = median(during) {
        println!("others, while it passes: {during:.0} messages/s");
    }
    println!("waiting: {early:.2} CPU s a minute at first, {late:.2} at last");
    ensure!(peak < MEMORY, "the worker took {peak:.0} MiB");
    ensure!(late <= early.max(CPU_TOLERANCE) * 1.25, "waiting costs more and more");
    ensure!(
        behind >= empty * RATE_KEPT,
        "others have {:.0} % of an empty queue's rate",
        behind / empty * 100.0
    );
    cluster.take(WORKER)?.stop(TIMEOUT).await?;
    cluster.finish().await?;
    quiet.finish().await
}

/// How `stopped.example` has stopped.
fn stopped_provider(how: &str) -> anyhow::Result<RawProvider> {
    let mut stopped = provider("stopped");
    match how {
        "hang" => stopped.manners = vec!["connect: hang".into()],
        "421" => stopped.manners = vec!["greeting: close 421 4.3.2 come back later".into()],
        "refuse" => {
            stopped.down = vec![RawDownWindow { from: "0s".into(), until: "1000h".into() }];
        }
        other => bail!("POSTRIDER_BACKLOG_PROVIDER is {other:?}; use hang, refuse or 421"),
    }
    Ok(stopped)
}

/// The defaults.
fn world(stopped: RawProvider) -> RawConfig {
    let mut config = RawConfig::default();
    config.delivery.ehlo_name = "mail.postrider.example".into();
    config.mailsim.providers = (0..4).map(|number| provider(&format!("p{number}"))).collect();
    config.mailsim.providers.push(stopped);
    config
}

/// Messages per second to others.
async fn rate(cluster: &Cluster) -> anyhow::Result<f64> {
    let watch = Watch::new(cluster)?;
    let rate = speed::rate(cluster, 1, MESSAGES, OTHERS).await?;
    // What was sent is settled within a second.
    sleep(Duration::from_secs(1)).await;
    let used = watch.used()?.into_iter().map(|(name, used)| {
        let before = watch.last.1.get(&name).copied().unwrap_or_default();
        format!("{name} {:.3}", (used - before) * 1000.0 / MESSAGES as f64)
    });
    let used: Vec<String> = used.collect();
    println!("  {rate:.0} messages/s to others, CPU s per 1000: {}", used.join(" "));
    Ok(rate)
}

/// The median rate of other mail in this cluster, and in one with an empty queue. Runs alternate,
/// because machine load varies. The backlog's CPU use slows both equally.
async fn by_turns(cluster: &Cluster, quiet: &Cluster) -> anyhow::Result<(f64, f64)> {
    let mut behind = Vec::new();
    let mut empty = Vec::new();
    for _ in 0..RUNS {
        behind.push(rate(cluster).await?);
        empty.push(rate(quiet).await?);
    }
    let medians = median(behind).zip(median(empty));
    medians.context("nothing was measured")
}

/// Samples the processes repeatedly, and prints a line each time.
struct Watch {
    processes: Vec<(String, u32)>,
    began: Instant,
    last: (Instant, BTreeMap<String, f64>),
}

impl Watch {
    fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let processes = cluster.processes()?.into_iter();
        let processes = processes.map(|(name, pid)| (name.to_owned(), pid)).collect();
        let mut watch =
            Self { processes, began: Instant::now(), last: (Instant::now(), BTreeMap::new()) };
        watch.last.1 = watch.used()?;
        Ok(watch)
    }

    /// CPU seconds of each process.
    fn used(&self) -> anyhow::Result<BTreeMap<String, f64>> {
        let used = |(name, pid): &(String, u32)| {
            anyhow::Ok((name.clone(), meter::cpu(&[*pid])?.as_secs_f64()))
        };
        self.processes.iter().map(used).collect()
    }

    fn worker(&self) -> anyhow::Result<u32> {
        let worker = self.processes.iter().find(|(name, _)| name == WORKER);
        Ok(worker.context("no worker runs")?.1)
    }

    /// Submits the backlog. Returns the time until the worker has pulled every message once, and
    /// the rate of other mail after all were accepted.
    async fn passing(
        &mut self,
        cluster: &Cluster,
        backlog: usize,
    ) -> anyhow::Result<(Duration, Vec<f64>)> {
        self.began = Instant::now();
        self.last = (Instant::now(), self.used()?);
        let mut load = load(cluster, backlog)?;
        let deadline = self.began + TIMEOUT;
        let mut accepted = None;
        let mut during = Vec::new();
        loop {
            sleep(LOOK).await;
            ensure!(Instant::now() < deadline, "the backlog does not pass");
            self.line(cluster, "passing").await?;
            if let Some(status) = load.try_wait().context("look at the load")? {
                ensure!(status.success(), "not everything was accepted: {status}");
                accepted.get_or_insert_with(|| self.began.elapsed());
                if broker::undelivered(cluster.nats_url()?, &READY).await? == 0 {
                    break;
                }
                during.push(rate(cluster).await?);
            }
        }
        println!("accepted: {:.1?}", accepted.unwrap_or_default());
        Ok((self.began.elapsed(), during))
    }

    /// Observes the waiting backlog. Returns the CPU seconds per minute of worker, nats-server and
    /// redis-server in the first and the last third of that time.
    async fn waiting(&mut self, cluster: &Cluster) -> anyhow::Result<(f64, f64)> {
        let until = Instant::now() + WAIT;
        let mut used = Vec::new();
        while Instant::now() < until {
            sleep(LOOK).await;
            used.push(self.line(cluster, "waiting").await?);
        }
        let third = (used.len() / 3).max(1);
        let mean = |part: &[f64]| part.iter().sum::<f64>() / part.len() as f64;
        Ok((mean(&used[..third]), mean(&used[used.len() - third..])))
    }

    /// Prints the current state. Returns the backlog's CPU seconds per minute since the last line.
    async fn line(&mut self, cluster: &Cluster, phase: &str) -> anyhow::Result<f64> {
        let now = Instant::now();
        let used = self.used()?;
        let (then, before) = std::mem::replace(&mut self.last, (now, used.clone()));
        let minutes = (now - then).as_secs_f64() / 60.0;
        let spent = |name: &str| {
            let of = |used: &BTreeMap<String, f64>| used.get(name).copied().unwrap_or_default();
            (of(&used) - of(&before)) / minutes
        };
        let url = cluster.nats_url()?;
        let ready = broker::undelivered(url, &READY).await?;
        let due = broker::undelivered(url, &DEFERRED).await?;
        let waiting = broker::messages(url, &DEFERRED).await?;
        let [worker, nats, redis] = [WORKER, "nats-server", "redis-server"].map(spent);
        println!(
            "{:>5} s {phase}: ready {ready:>7} due {due:>6} waiting {waiting:>7}, worker {:>4.0} MiB, CPU s a minute: \
             worker {worker:>5.2} nats-server {nats:>5.2} redis-server {redis:>5.2} ingest {:>5.2}",
            (now - self.began).as_secs(),
            meter::resident_mib(self.worker()?)?,
            spent("ingest"),
        );
        Ok(worker + nats + redis)
    }
}

/// Submits the backlog in its own process.
fn load(cluster: &Cluster, messages: usize) -> anyhow::Result<Child> {
    let count = messages.to_string();
    let load = ["load", "--class", "bulk", "--messages", &count, "--to", "stopped.example"];
    let mut command = cluster.verbs()?.command(&load);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().context("start the load")
}
