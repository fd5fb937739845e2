//! A long suppression list is imported at once and stored once. A new process loads it within
//! seconds.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use tests::{Cluster, PATIENCE, Setup, letter, meter, sized};
use tokio::time::Instant;

use crate::PROGRAM;
use crate::support::broker;

/// Shards, and the secret that they are hashed with.
const RECORDS: u64 = 4096 + 1;
/// The time limit for a cold start at full size.
const TIME_LIMIT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn a_long_suppression_list_loads_quickly() -> anyhow::Result<()> {
    let count = sized(2_000, 1_000_000);
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let address = |number: usize| format!("reader{number}@d{}.example", number % 1000);
    let mut list = String::from("Email Address;Reason\nnobody;Bounce\n");
    for number in 0..count {
        writeln!(list, "{};Bounce", address(number))?;
    }
    let file = cluster.file("suppressed.csv");
    std::fs::write(&file, list)?;
    let file = file.to_str().context("name the file")?;
    let empty = ingest_mib(&cluster)?;
    let (verbs, began) = (cluster.verbs()?, Instant::now());
    let imported = verbs.run(&["suppression", "import", file]).await?;
    let took = began.elapsed();
    assert_eq!(imported.code, Some(2), "{imported:?}");
    assert!(imported.err.starts_with("line 2: recipient: \"nobody\""));
    let all = format!("{count} addresses get no mail at all, receipts included\n");
    assert_eq!(imported.out, all, "{imported:?}");
    println!("{count} imported in {took:.1?}");

    cluster.take("ingest")?.stop(PATIENCE).await?;
    let began = Instant::now();
    cluster.stack()?.start_ingest().await?;
    let ready = began.elapsed();
    let memory = ingest_mib(&cluster)?;
    println!("ready after {ready:.1?}, with {memory:.0} MiB; without the list {empty:.0} MiB");
    assert!(ready < sized(PATIENCE, TIME_LIMIT), "{ready:?}");
    let refused = cluster.api(0)?.submit(letter(&address(count - 1))).await?;
    let error = refused.recipients[0].error.as_ref();
    assert!(error.is_some_and(|error| error.reason == "SUPPRESSED"));

    let streams = broker::streams(cluster.nats_url()?).await?;
    let stored = &streams["SUPPRESSIONS"].state;
    println!("{} records, {} KB", stored.messages, stored.bytes / 1000);
    assert!(stored.messages <= RECORDS, "{stored:?}");
    cluster.finish().await
}

/// The memory of the most recently started ingest process.
fn ingest_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    let processes = cluster.processes()?;
    let (_, pid) = *processes.last().context("ingest runs")?;
    meter::resident_mib(pid)
}
