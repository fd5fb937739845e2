//! Postrider on one nats-server and on three, beside Postfix: 10 KB messages, 20 streams or sessions, one destination.

use std::path::Path;

use anyhow::{Context as _, ensure};
use tests::meter::median;
use tests::{Disk, Order};

use crate::cell::{Cell, Layout};
use crate::postfix;
use crate::probe;
use crate::report::{Row, TO_POSTFIX, TO_UNKEYED, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, providers, sync_ms};
use crate::sink::Sink;

const SIZE: usize = 10 << 10;
const SESSIONS: usize = 20;
/// The seconds of warm-up. A new process waits for the kernel to clear its memory, and for five
/// seconds a worker checks every job for an earlier attempt.
const WARM_UP: usize = 7;
/// The number of messages that measure Postfix's latency.
const PROBES: usize = 200;

/// The size of the disk that both systems use in runs with replicas.
const DISK: u64 = 8 << 30;
/// The number of syncs that measure the disk.
const SYNCS: usize = 1000;
/// The minimum sync time, as a fraction of that of the underlying disk.
const MIN_SYNC_RATIO: f64 = 0.75;

pub(crate) async fn run(bench: &Bench, nodes: usize, table: &mut Table) -> anyhow::Result<()> {
    if nodes == 1 || bench.any_disk {
        return compare(bench, nodes, table).await;
    }
    let disk = Disk::fast_in(&bench.dir, DISK, Order::Kept);
    let disk = disk.context("make a disk that keeps the order, which takes root")?;
    let own = usual_sync_ms(&disk.store())?;
    let beneath = usual_sync_ms(&bench.dir)?;
    eprintln!("a sync takes {own:.2} ms on the disk of the cluster, {beneath:.2} ms beneath it");
    ensure!(
        own >= beneath * MIN_SYNC_RATIO,
        "the disk of the cluster is too fast to stand for a real one; repeat the run where nothing else uses the disk"
    );
    let bench = Bench { dir: disk.store(), ..bench.clone() };
    compare(&bench, nodes, table).await
}

/// The median time to sync a message appended to a file below `dir`.
fn usual_sync_ms(dir: &Path) -> anyhow::Result<f64> {
    let mut file = tempfile::tempfile_in(dir).context("make a file")?;
    let took: anyhow::Result<Vec<f64>> = (0..SYNCS).map(|_| sync_ms(&mut file, SIZE)).collect();
    median(took?).context("nothing was synced")
}

async fn compare(bench: &Bench, nodes: usize, table: &mut Table) -> anyhow::Result<()> {
    let mut postfix = Vec::new();
    let mut postrider = Vec::new();
    let mut unkeyed = Vec::new();
    for _ in 0..bench.runs {
        if !bench.alone {
            postfix.push(through_postfix(bench).await?);
        }
        postrider.push(through_postrider(bench, nodes, &[]).await?);
        if nodes == 1 {
            unkeyed.push(through_postrider(bench, nodes, &["--without-keys"]).await?);
        }
    }
    let scenario = if nodes == 1 { "single" } else { "cluster" };
    let mut postrider = Row::of(scenario, "postrider", &postrider);
    let unkeyed = Row::of(scenario, "without keys", &unkeyed);
    let postfix = Row::of(scenario, "postfix", &postfix);
    postrider.compare_with(&unkeyed, TO_UNKEYED);
    postrider.compare_with(&postfix, TO_POSTFIX);
    for row in [postrider, unkeyed, postfix] {
        if row.runs > 0 {
            table.add(row);
        }
    }
    Ok(())
}

fn load(messages: usize) -> Load<'static> {
    Load { messages, size: SIZE, to: ONE_PROVIDER, flags: &[] }
}

/// With idempotency keys, unless `flags` of the load say otherwise.
async fn through_postrider(
    bench: &Bench,
    nodes: usize,
    flags: &'static [&'static str],
) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let layout =
        Layout { nodes, providers: providers(1), sink: Some(sink.port), configure: |_| {} };
    let mut cell = Cell::start(&dir, layout).await?;
    cell.start_worker("worker", &[])?;
    let (a_second, measured) = if nodes == 1 { (4000, 48_000) } else { (3000, 30_000) };
    cell.warm_up(&sink, &dir, WARM_UP * a_second).await?;
    let load = Load { flags, ..load(measured / bench.part) };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.print_cpu()?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

async fn through_postfix(bench: &Bench) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let postfix = postfix::start(&dir, sink.port).await?;
    let warm_up = load(WARM_UP * 600);
    let loader = run::smtp_source(postfix.port, SESSIONS, &warm_up, &dir)?;
    run::through(&warm_up, loader, &postfix.pids(), &sink, &dir).await?;
    let load = load(8_000 / bench.part);
    let probes = PROBES / bench.part;
    let loader = Load { messages: load.messages - probes, ..load.clone() };
    let loader = run::smtp_source(postfix.port, SESSIONS - 1, &loader, &dir)?;
    let pids = postfix.pids();
    let (figures, p99) = tokio::try_join!(
        run::through(&load, loader, &pids, &sink, &dir),
        probe::p99(postfix.port, probes, SIZE),
    )?;
    postfix.stop().await?;
    sink.stop().await?;
    Ok(Figures { p99_ms: Some(p99), ..figures })
}
