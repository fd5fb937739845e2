//! One message at a time through a system that has nothing else to do: from the call to the sink.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::SubmitRequest;
use api::v1::submit_request::Content;
use tests::Api;
use tests::meter::{self, median, quantile};
use tokio::time::{Instant, sleep};

use crate::cell::{Cell, KEY, Layout};
use crate::report::{Row, Table};
use crate::scenarios::{Bench, WARM_UP, providers, sync_ms};
use crate::sink::Sink;

const MESSAGES: usize = 500;
const SIZE: usize = 10 << 10;
/// The pause after a message and after a sync, so that they do not overlap.
const PAUSE: Duration = Duration::from_millis(30);
/// The interval for polling the sink.
const POLL_INTERVAL: Duration = Duration::from_micros(100);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The latencies of one run, in milliseconds.
struct Run {
    /// From the call to its answer.
    accepted: Vec<f64>,
    /// From the call to the sink.
    arrived: Vec<f64>,
    /// The time that the disk alone takes to sync such a message.
    synced: Vec<f64>,
    memory_mb: f64,
    idle_cores: f64,
}

/// Reports the medians of the runs, to exclude noise from the machine's host.
pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    for (system, runs) in bench.in_turns(through).await? {
        table.add(row(system, &runs));
    }
    Ok(())
}

fn row(system: &'static str, runs: &[Run]) -> Row {
    let middle = |of: &dyn Fn(&Run) -> f64| median(runs.iter().map(of).collect());
    let at = |part: f64, of: fn(&Run) -> &Vec<f64>| {
        middle(&|run| quantile(&mut of(run).clone(), part)).unwrap_or_default()
    };
    let mut row = Row::new("idle, one message", system, runs.len());
    row.p99_ms = Some(at(0.99, |run| &run.arrived));
    row.rss_mb = middle(&|run| run.memory_mb);
    row.more = vec![
        ("p50_ms", at(0.5, |run| &run.arrived)),
        ("max_ms", at(1.0, |run| &run.arrived)),
        ("accepted_p50_ms", at(0.5, |run| &run.accepted)),
        ("accepted_p99_ms", at(0.99, |run| &run.accepted)),
        ("sync_p50_ms", at(0.5, |run| &run.synced)),
        ("sync_p99_ms", at(0.99, |run| &run.synced)),
        ("idle_percent_of_core", 100.0 * middle(&|run| run.idle_cores).unwrap_or_default()),
    ];
    row
}

async fn through(bench: &Bench, program: &Path) -> anyhow::Result<Run> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let layout =
        Layout { nodes: 1, providers: providers(1), sink: Some(sink.port), configure: |_| {} };
    let mut cell = Cell::start_as(program, "all", &dir, layout).await?;
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let api = Api::anonymous(&cell.url())?.with_key(KEY)?;
    let mut file = tempfile::tempfile_in(&dir).context("make a file")?;
    let mut accepted = Vec::new();
    let mut arrived = Vec::new();
    let mut synced = Vec::new();
    for number in 0..MESSAGES / bench.part {
        let (answer, arrival) = one(&api, &sink, number).await?;
        accepted.push(answer.as_secs_f64() * 1000.0);
        arrived.push(arrival.as_secs_f64() * 1000.0);
        sleep(PAUSE).await;
        synced.push(sync_ms(&mut file, SIZE)?);
        sleep(PAUSE).await;
    }
    let run = Run {
        accepted,
        arrived,
        synced,
        memory_mb: meter::memory_mb(&cell.pids())?,
        idle_cores: idle_cores(&cell).await?,
    };
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(run)
}

/// One message, from the call to its answer and to its arrival.
async fn one(api: &Api, sink: &Sink, number: usize) -> anyhow::Result<(Duration, Duration)> {
    let mut raw = b"From: idle@load.example\r\nSubject: idle\r\n\r\n".to_vec();
    raw.extend(b"A line of a message.\r\n".iter().cycle().take(SIZE));
    raw.extend(b"\r\n");
    let request = SubmitRequest {
        recipients: vec![format!("idle{number}@p0.bench.example")],
        content: Some(Content::Raw(raw.into())),
        ..SubmitRequest::default()
    };
    let before = sink.count()?;
    let began = Instant::now();
    api.submit(request).await.context("submit a message")?;
    let answered = began.elapsed();
    while sink.count()? == before {
        ensure!(began.elapsed() < TIMEOUT, "a message does not arrive");
        // A tokio timer would be a millisecond late, and a busy loop would take a core from the
        // system under test.
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok((answered, began.elapsed()))
}

/// The CPU use of all processes while idle, in cores.
async fn idle_cores(cell: &Cell) -> anyhow::Result<f64> {
    let span = Duration::from_secs(20);
    sleep(Duration::from_secs(2)).await;
    let before = meter::cpu(&cell.pids())?;
    sleep(span).await;
    let used = meter::cpu(&cell.pids())? - before;
    Ok(used.as_secs_f64() / span.as_secs_f64())
}
