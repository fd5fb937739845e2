//! Beside a long suppression list, a bounce and a small tenant's list cost what they do without it. Each address is
//! stored once, also if two processes add it at the same time. `make proof` prints the figures for 20 million.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tests::{Cluster, Http, PATIENCE, Setup, Verbs, eventually, letter, letter_to, meter, sized};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

/// The addresses that two processes import at the same time, and those in each further file.
const CONTESTED: usize = 2500;
const FILE: usize = 500_000;
/// How often the small list is read.
const READS: u32 = 200;

/// The cost of one operation, in all processes.
#[derive(Debug, Clone, Copy)]
struct Cost {
    nats_bytes: f64,
    cpu: Duration,
}

#[tokio::test]
async fn a_long_suppression_list_costs_no_more() -> anyhow::Result<()> {
    let count = sized(2 * CONTESTED, 20_000_000);
    let setup = Setup::new(PROGRAM).tenant("small").configured(|config| {
        // A rate does not grow while everything bounces.
        config.delivery.limits.start_rate = "1000/s".to_owned();
    });
    let mut cluster = setup.administered().saying_anything().start_with(1).await?;
    cluster.administer("guard set --action warn").await?;
    let added = cluster.verbs_of(1)?.run(&["suppression", "add", "one@b.example"]).await?;
    assert_eq!(added.code, Some(0), "{added:?}");
    let empty = [bounce_cost(&cluster, "first").await?, list_cost(&cluster).await?];
    let idle_mib = ingest_mib(&cluster)?;

    each_address_is_stored_once(&mut cluster).await?;
    let verbs = cluster.verbs()?;
    let began = Instant::now();
    for first in (CONTESTED..count).step_by(FILE) {
        import(&verbs, &write(&cluster, first..count.min(first + FILE))?).await?;
    }
    let stored = broker::streams(cluster.nats_url()?).await?["SUPPRESSIONS"].state.clone();
    let shards = stored.messages;
    let megabytes = stored.bytes / 1_000_000;
    println!("{count} imported in {:.0?}: {shards} shards, {megabytes} MB", began.elapsed());

    let long = [bounce_cost(&cluster, "second").await?, list_cost(&cluster).await?];
    for (name, (empty, long)) in ["a bounce", "a small list"].iter().zip(empty.iter().zip(long)) {
        println!("{name} with an empty list: {empty:.0?}\n{name} with {count}: {long:.0?}");
        // On a busy machine, the figures of a small run say more about the machine.
        let is_cheap = long.nats_bytes <= 2.0 * empty.nats_bytes && long.cpu <= 2 * empty.cpu;
        assert!(is_cheap || sized(true, false), "{name}");
    }
    assert!(long[1].nats_bytes < stored.bytes as f64 / 10.0, "{long:?}");

    cluster.take("ingest")?.stop(PATIENCE).await?;
    let began = Instant::now();
    cluster.stack()?.start_ingest().await?;
    let ready = began.elapsed();
    let mib = ingest_mib(&cluster)?;
    println!(
        "ingest is ready after {ready:.1?}, with {mib:.0} MiB; without the list {idle_mib:.0} MiB"
    );
    println!(
        "nats-server has {:.0} MiB",
        meter::resident_mib(cluster.nats_process()?.pid().context("NATS runs")?)?
    );
    for number in [0, count - 1] {
        assert!(is_suppressed(&cluster, &address(number)).await?);
    }
    cluster.finish().await
}

async fn each_address_is_stored_once(cluster: &mut Cluster) -> anyhow::Result<()> {
    let file = write(cluster, 0..CONTESTED)?;
    let first = cluster.verbs()?;
    let second = cluster.verbs_of_another_ingest().await?;
    tokio::try_join!(import(&first, &file), import(&second, &file))?;
    for verbs in [first, second] {
        let listed = verbs.run(&["suppression", "export"]).await?.out;
        let readers: Vec<&str> = listed.lines().filter(|line| line.contains("reader")).collect();
        assert_eq!(readers.len(), CONTESTED);
        assert_eq!(BTreeSet::from_iter(readers).len(), CONTESTED);
    }
    cluster.take("ingest-2")?.stop(PATIENCE).await.map(drop)
}

/// Sends to dead addresses, and waits until the list has them all.
async fn bounce_cost(cluster: &Cluster, round: &str) -> anyhow::Result<Cost> {
    let count = sized(200, 5000);
    let api = cluster.api(0)?;
    let before = spent(cluster).await?;
    let dead: Vec<String> =
        (0..count).map(|n| format!("bounce+{round}{n}@gmail.example")).collect();
    for part in dead.chunks(100) {
        api.submit(letter_to(&part.iter().map(String::as_str).collect::<Vec<_>>())).await?;
    }
    let mut last_change = 0;
    eventually("all have bounced, and the list has stopped changing", PATIENCE, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let bounced = cluster.ledger()?.iter().filter(|it| it.recipient.contains(round)).count();
        let change =
            broker::streams(cluster.nats_url()?).await?["SUPPRESSIONS"].state.last_sequence;
        let is_still = std::mem::replace(&mut last_change, change) == change;
        Ok((bounced >= count && is_still).then_some(()))
    })
    .await?;
    let cost = before.each(spent(cluster).await?, count as u32);
    for address in dead.iter().step_by(count / 20) {
        let is_listed = async || Ok(is_suppressed(cluster, address).await?.then_some(()));
        eventually("the address is suppressed", PATIENCE, is_listed).await?;
    }
    Ok(cost)
}

async fn list_cost(cluster: &Cluster) -> anyhow::Result<Cost> {
    let small = Http::new(&cluster.url()?, cluster.key(1)?)?;
    let before = spent(cluster).await?;
    let reads = sized(READS, 20 * READS);
    for _ in 0..reads {
        let page = small.call("GET /v1/suppressions", &Value::Null).await?;
        assert_eq!(page["suppressions"].as_array().map(Vec::len), Some(1), "{page}");
    }
    Ok(before.each(spent(cluster).await?, reads))
}

impl Cost {
    /// The cost of each of `count` operations between this total and a `later` one.
    fn each(self, later: Self, count: u32) -> Self {
        let nats_bytes = (later.nats_bytes - self.nats_bytes) / f64::from(count);
        Self { nats_bytes, cpu: later.cpu.saturating_sub(self.cpu) / count }
    }
}

/// The totals since the start.
async fn spent(cluster: &Cluster) -> anyhow::Result<Cost> {
    let server =
        Http::new(cluster.nats_monitor()?, "none")?.call("GET /varz", &Value::Null).await?;
    let bytes = |field: &str| server[field].as_f64().context("read the traffic of nats-server");
    let pids: Vec<u32> = cluster.processes()?.iter().map(|(_, pid)| *pid).collect();
    Ok(Cost { nats_bytes: bytes("in_bytes")? + bytes("out_bytes")?, cpu: meter::cpu(&pids)? })
}

fn address(number: usize) -> String {
    format!("reader{number}@d{}.example", number % 1000)
}

/// Writes a file to import, and returns its name. Its first line is refused.
fn write(cluster: &Cluster, numbers: Range<usize>) -> anyhow::Result<String> {
    let mut list = String::from("Email Address;Reason\nnobody;Bounce\n");
    for number in numbers {
        writeln!(list, "{};Bounce", address(number))?;
    }
    let file = cluster.file("suppressed.csv");
    std::fs::write(&file, list)?;
    Ok(file.display().to_string())
}

async fn import(verbs: &Verbs, file: &str) -> anyhow::Result<()> {
    let imported = verbs.run(&["suppression", "import", file]).await?;
    assert_eq!(imported.code, Some(2), "{imported:?}");
    assert!(imported.err.starts_with("line 2: recipient: \"nobody\""), "{imported:?}");
    let count = std::fs::read_to_string(file)?.lines().count() - 2;
    assert_eq!(imported.out, format!("{count} addresses get no mail at all, receipts included\n"));
    Ok(())
}

async fn is_suppressed(cluster: &Cluster, address: &str) -> anyhow::Result<bool> {
    let answer = cluster.api(0)?.submit(letter(address)).await?;
    Ok(answer.recipients[0].error.as_ref().is_some_and(|error| error.reason == "SUPPRESSED"))
}

/// The memory of the most recently started ingest process.
fn ingest_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    let processes = cluster.processes()?;
    let ingest = processes.iter().rev().find(|(name, _)| *name == "ingest");
    meter::resident_mib(ingest.context("ingest runs")?.1)
}
