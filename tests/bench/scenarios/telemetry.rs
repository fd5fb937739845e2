//! Sends the same mail without telemetry, and with a collector that accepts, hangs, refuses or is
//! slow. Runs are interleaved, so that machine noise affects all.

use std::time::Duration;

use anyhow::Context as _;
use tests::Collector;
use tests::meter::median;
use tokio::net::TcpListener;

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 24_000;
/// The delay of a slow collector: just below the export timeout.
const SLOW: Duration = Duration::from_secs(9);

/// How the collector behaves, and what the table calls that.
const MANNERS: [(Manner, &str); 5] = [
    (Manner::None, "no collector"),
    (Manner::Takes, "collector takes all"),
    (Manner::Hangs, "collector hangs"),
    (Manner::Refuses, "collector refuses"),
    (Manner::IsSlow, "collector is slow"),
];

#[derive(Debug, Clone, Copy)]
enum Manner {
    None,
    Takes,
    Hangs,
    Refuses,
    IsSlow,
}

/// The results of a run, and the worker's shutdown time.
struct Run {
    figures: Figures,
    end_s: f64,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut runs = MANNERS.map(|_| Vec::new());
    for round in 0..bench.runs {
        // Rotate the order, so that a machine that slows down favours none.
        for turn in 0..MANNERS.len() {
            let number = (round + turn) % MANNERS.len();
            runs[number].push(through(bench, MANNERS[number].0).await?);
        }
    }
    let without = &runs[0];
    for ((_, name), with) in MANNERS.iter().zip(&runs) {
        let ratio = |of: fn(&Run) -> f64| {
            let pairs = with.iter().zip(without);
            median(pairs.map(|(with, without)| of(with) / of(without)).collect())
        };
        let end = median(with.iter().map(|run| run.end_s).collect());
        let more = [
            ("part_of_msgs_per_s", ratio(|run| run.figures.msgs_per_s)),
            ("times_cpu", ratio(|run| run.figures.cpu_s_per_1000)),
            ("times_memory", ratio(|run| run.figures.rss_mb)),
            ("worker_ends_s", end),
        ];
        let figures: Vec<Figures> = with.iter().map(|run| run.figures.clone()).collect();
        let mut row = Row::of(name, "postrider", &figures);
        let more = more.map(|(name, value)| (name, value.unwrap_or_default()));
        row.more.splice(0..0, more);
        table.add(row);
    }
    Ok(())
}

async fn through(bench: &Bench, manner: Manner) -> anyhow::Result<Run> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let hanging = TcpListener::bind("127.0.0.1:0").await;
    let hanging = hanging.context("listen as a collector that hangs")?;
    let collector = match manner {
        Manner::None => String::new(),
        Manner::Takes => Collector::start().await?.1,
        // The kernel accepts connections, but nothing answers.
        Manner::Hangs => format!("http://{}", hanging.local_addr()?),
        Manner::Refuses => format!("http://{}", postrider::local::free_port()?),
        Manner::IsSlow => Collector::start_slow(SLOW).await?.1,
    };
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config| config.telemetry.otlp_endpoint = collector,
    };
    let mut cell = Cell::start(&dir, layout).await?;
    cell.start_worker("worker", &[])?;
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let load =
        Load { messages: MESSAGES / bench.part, size: 10 << 10, to: ONE_PROVIDER, flags: &[] };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.check()?;
    let end_s = cell.stop_worker().await?.as_secs_f64();
    cell.stop().await?;
    sink.stop().await?;
    Ok(Run { figures, end_s })
}
