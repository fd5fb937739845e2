//! Measures throughput, and latency from the call to the mailbox.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::{Class, SubmitRequest};
use futures_util::future::try_join_all;
use mailsim::ledger::{Entry, Outcome};
use model::{Clock as _, SystemClock, Timestamp};
use tests::meter::{median, quantile};
use tests::{Arrivals, Cluster, PATIENCE, Setup, eventually, letter, raw, sized};
use tokio::time::Instant;

/// The delay that a busy machine may add, in milliseconds. Mail that waited for a provider's
/// timeout would take minutes.
const NOISE: f64 = 20_000.0;
/// Runs that `make proof` measures.
const MANY_RUNS: usize = 15;
/// The number of messages per latency sample.
const SAMPLE_SIZE: usize = 100;
/// Between two of them.
const GAP: Duration = Duration::from_millis(10);
/// Urgent messages that are sent during a campaign, and the time between two of them.
const URGENT: usize = 5;
const URGENT_GAP: Duration = Duration::from_secs(1);

/// The rate per second of messages from tenant number `tenant` to `to`, submitted as fast as they
/// are accepted. Measured from the first call to the last arrival.
pub(crate) async fn rate(
    cluster: &Cluster,
    tenant: usize,
    messages: usize,
    to: &str,
) -> anyhow::Result<f64> {
    let mut arrivals = cluster.arrivals()?;
    let began = SystemClock.now();
    let count = messages.to_string();
    let load = ["load", "--messages", &count, "--to", to];
    let verbs = cluster.verbs_of(tenant)?;
    let (loaded, arrived) = tokio::join!(verbs.run(&load), taken(&mut arrivals, messages, "load"));
    let loaded = loaded?;
    ensure!(loaded.code == Some(0), "{}{}", loaded.out, loaded.err);
    let last = arrived?.into_iter().map(|entry| entry.time).max();
    let last = last.context("nothing arrived")?;
    Ok(messages as f64 / last.duration_since(began).as_secs_f64())
}

/// The times at which a message was submitted and arrived.
pub(crate) struct Transit {
    called: Timestamp,
    pub(crate) accepted: Timestamp,
    pub(crate) arrived: Timestamp,
}

impl Transit {
    /// From the call to the mailbox, in milliseconds.
    pub(crate) fn took(&self) -> f64 {
        self.arrived.duration_since(self.called).as_secs_f64() * 1000.0
    }
}

/// The maximum number of messages to `domain` that arrived within one of `spans`.
fn came_within(
    cluster: &Cluster,
    spans: impl Iterator<Item = Range<Timestamp>>,
    domain: &str,
) -> anyhow::Result<usize> {
    let ledger = cluster.ledger()?;
    let came = |span: Range<Timestamp>| {
        let there = ledger
            .iter()
            .filter(|entry| entry.recipient.ends_with(domain) && span.contains(&entry.time));
        there.count()
    };
    Ok(spans.map(came).max().unwrap_or_default())
}

/// The maximum number of campaign messages to `domain` that arrived while one of `transits` was in
/// progress.
pub(crate) fn overtaken(
    cluster: &Cluster,
    transits: &[Transit],
    domain: &str,
) -> anyhow::Result<usize> {
    let spans = transits.iter().map(|transit| transit.accepted..transit.arrived);
    came_within(cluster, spans, domain)
}

/// The maximum number of messages to `campaign` that arrived before an urgent message of tenant 1
/// to `domain`, at the same provider. Counts from the arrival of a control message to
/// `free.example`, because a busy machine delays both.
pub(crate) async fn before_urgent(
    cluster: &Cluster,
    domain: &str,
    campaign: &str,
) -> anyhow::Result<usize> {
    let letters = |name: &str, domain: &str| {
        let letters = (0..URGENT).map(|number| letter(&format!("{name}{number}@{domain}")));
        letters.collect()
    };
    let (urgent, free) = tokio::try_join!(
        transits(cluster, 1, letters("urgent", domain), "urgent", URGENT_GAP),
        transits(cluster, 1, letters("control", "free.example"), "control", URGENT_GAP),
    )?;
    let spans = free.iter().zip(&urgent);
    came_within(cluster, spans.map(|(free, urgent)| free.arrived..urgent.arrived), campaign)
}

/// Submits `requests` as tenant number `tenant`, one every `gap`, and returns their transits in
/// order. Only their recipients may begin with `name`.
pub(crate) async fn transits(
    cluster: &Cluster,
    tenant: usize,
    requests: Vec<SubmitRequest>,
    name: &str,
    gap: Duration,
) -> anyhow::Result<Vec<Transit>> {
    let api = cluster.api(tenant)?;
    let mut arrivals = cluster.arrivals()?;
    let began = Instant::now();
    let count = requests.len();
    let calls = (0..).zip(requests).map(|(number, request)| {
        let api = &api;
        async move {
            tokio::time::sleep_until(began + gap * number).await;
            let recipient = request.recipients[0].clone();
            let called = SystemClock.now();
            api.submit(request).await.context("submit")?;
            anyhow::Ok((recipient, called, SystemClock.now()))
        }
    });
    let calls = try_join_all(calls).await?;
    let arrived = taken(&mut arrivals, count, name).await?.into_iter();
    let arrived: HashMap<String, Timestamp> =
        arrived.map(|entry| (entry.recipient, entry.time)).collect();
    let transit = |(recipient, called, accepted)| {
        Some(Transit { called, accepted, arrived: *arrived.get(&recipient)? })
    };
    Ok(calls.into_iter().filter_map(transit).collect())
}

/// Two equal clusters. One gets the fault. The other stays quiet, as the baseline.
pub(crate) struct Pair {
    pub(crate) troubled: Cluster,
    pub(crate) quiet: Cluster,
    /// The number of alternating runs in each cluster.
    runs: usize,
    /// The allowed noise per message, in milliseconds.
    noise: f64,
}

/// The p99 of some messages, in milliseconds, by run.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(crate) troubled: Vec<f64>,
    quiet: Vec<f64>,
}

impl Waits {
    /// Appends the runs of `others`.
    pub(crate) fn extend(&mut self, others: Self) {
        self.troubled.extend(others.troubled);
        self.quiet.extend(others.quiet);
    }
}

impl Pair {
    /// Starts two clusters with one worker each, and two tenants. The first tenant must not affect
    /// the second.
    ///
    /// `make proof` measures milliseconds, on an idle machine. Other runs only detect stuck mail.
    pub(crate) async fn start(setup: Setup) -> anyhow::Result<Self> {
        let noise = sized(NOISE, 0.0);
        let (troubled, quiet) = setup.start_pair(1).await?;
        let mut pair = Self { troubled, quiet, runs: 1, noise };
        pair.time("warm").await?;
        pair.runs = sized(1, MANY_RUNS);
        Ok(pair)
    }

    /// The p99 of the second tenant's messages to `free.example`, alternating between the clusters.
    /// Only their recipients may begin with `name`.
    pub(crate) async fn time(&self, name: &str) -> anyhow::Result<Waits> {
        self.time_to(&["free"], name).await
    }

    /// As [`time`](Self::time), with messages to each of `providers` in turn.
    pub(crate) async fn time_to(&self, providers: &[&str], name: &str) -> anyhow::Result<Waits> {
        let mut waits = Waits::default();
        for run in 0..self.runs {
            let name = format!("{name}{run}-");
            let quiet = p99(&self.quiet, providers, &name).await?;
            let troubled = p99(&self.troubled, providers, &name).await?;
            println!("  {name} p99 {troubled:.1} ms, {quiet:.1} without trouble");
            waits.troubled.push(troubled);
            waits.quiet.push(quiet);
        }
        Ok(waits)
    }

    /// Stops both clusters, and abandons the jobs of the worker with the fault.
    pub(crate) async fn finish(mut self) -> anyhow::Result<()> {
        self.troubled.take("worker-1")?.kill().await?;
        self.troubled.finish().await?;
        self.quiet.finish().await
    }

    /// Fails if the fault increases the latency of other mail by more than half.
    pub(crate) fn ensure_undelayed(&self, when: &str, waits: Waits) -> anyhow::Result<()> {
        let [troubled, quiet] = [waits.troubled, waits.quiet].map(median);
        let (troubled, quiet) = troubled.zip(quiet).context("nothing was measured")?;
        println!("p99 {when}: {troubled:.1} ms, {quiet:.1} without trouble");
        ensure!(
            troubled <= quiet * 1.5 + self.noise,
            "{when} the p99 is {troubled:.1} ms, {quiet:.1} without trouble"
        );
        Ok(())
    }
}

/// The p99 of `SAMPLE_SIZE` messages of the second tenant to `providers`, in milliseconds.
async fn p99(cluster: &Cluster, providers: &[&str], name: &str) -> anyhow::Result<f64> {
    let requests = (0..SAMPLE_SIZE).zip(providers.iter().cycle());
    let requests = requests.map(|(number, to)| news(&format!("{name}{number}@{to}.example")));
    let transits = transits(cluster, 1, requests.collect(), name, GAP).await?;
    let mut took: Vec<f64> = transits.iter().map(Transit::took).collect();
    Ok(quantile(&mut took, 0.99))
}

/// A bulk message of 10 KB.
pub(crate) fn news(to: &str) -> SubmitRequest {
    let mut content = b"From: news@globex.example\r\nSubject: news\r\n\r\n".to_vec();
    content.extend(b"A line of a message that nobody waits for.\r\n".repeat(230));
    SubmitRequest { class: Class::Bulk.into(), ..raw(to, content) }
}

/// The next `count` accepted messages for recipients whose names begin with `name`.
async fn taken(arrivals: &mut Arrivals, count: usize, name: &str) -> anyhow::Result<Vec<Entry>> {
    let mut taken = Vec::new();
    let what = format!("{count} messages arrive for {name}…");
    eventually(&what, PATIENCE * 2, async || {
        let more = arrivals.more()?.into_iter();
        taken.extend(more.filter(|entry| {
            entry.outcome == Outcome::Accepted && entry.recipient.starts_with(name)
        }));
        Ok((taken.len() >= count).then_some(()))
    })
    .await?;
    Ok(taken)
}
