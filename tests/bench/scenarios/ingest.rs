//! Ingest alone, without a worker: the acceptance rate by stream and by batch, for three message
//! sizes.

use anyhow::Context as _;
use tests::meter;

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, providers};

/// Each message size and its count, for about the same total bytes.
const SIZES: [(usize, usize, &str); 3] =
    [(1 << 10, 60_000, "1 KB"), (10 << 10, 40_000, "10 KB"), (100 << 10, 6_000, "100 KB")];

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    for (size, messages, name) in SIZES {
        for (way, flags) in [("stream", &[][..]), ("batch", &["--batch", "50"][..])] {
            let load = Load { messages: messages / bench.part, size, to: ONE_PROVIDER, flags };
            let row = Row::new(format!("ingest {way}, {name}"), "postrider", 1);
            table.add(measured(bench, &load, row).await?);
        }
    }
    Ok(())
}

async fn measured(bench: &Bench, load: &Load<'_>, mut row: Row) -> anyhow::Result<Row> {
    let dir = bench.fresh()?;
    let layout = Layout { nodes: 1, providers: providers(1), sink: None, configure: |_| {} };
    let mut cell = Cell::start(&dir, layout).await?;
    let warm_up = Load { messages: 500, ..load.clone() };
    run::load_only(run::postrider_load(&cell, &warm_up)?, &dir).await?;
    let before = meter::cpu(&cell.pids())?;
    let report = run::load_only(run::postrider_load(&cell, load)?, &dir).await?;
    row.rss_mb = Some(meter::memory_mb(&cell.pids())?);
    run::settle(&cell.pids()).await?;
    let used = meter::cpu(&cell.pids())? - before;
    row.msgs_per_s = Some(report["msgs_per_s"].as_f64().context("read the rate")?);
    row.p99_ms = report["latency_ms"]["p99"].as_f64();
    row.cpu_s_per_1000 = Some(used.as_secs_f64() * 1000.0 / load.messages as f64);
    cell.check()?;
    cell.stop().await?;
    Ok(row)
}
