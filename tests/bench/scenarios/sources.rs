//! Sends the same mail from one source and from a pool of 16, in pairs of runs so that machine noise affects both.

use tests::ADMIN_KEY;
use tests::meter::median;

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 24_000;
const SOURCES: [usize; 2] = [1, 16];

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut runs = SOURCES.map(|_| Vec::new());
    for pair in 0..bench.runs {
        // Alternate the order, so that a machine that slows down favours neither.
        for number in [pair % 2, 1 - pair % 2] {
            runs[number].push(through(bench, SOURCES[number]).await?);
        }
    }
    let [one, many] = runs;
    let pairs = many.iter().zip(&one);
    let ratios = pairs.map(|(many, one)| many.cpu_s_per_1000 / one.cpu_s_per_1000);
    let times_cpu = median(ratios.collect()).unwrap_or_default();
    table.add(Row::of("1 source", "postrider", &one));
    let mut row = Row::of("16 sources", "postrider", &many);
    row.more.insert(0, ("times_cpu", times_cpu));
    table.add(row);
    Ok(())
}

async fn through(bench: &Bench, sources: usize) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let admin_key = Some(ingest::config::key_sha256(ADMIN_KEY));
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config| config.ingest.admin_key_sha256 = admin_key,
    };
    let mut cell = Cell::start(&dir, layout).await?;
    let administer = async |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        cell.client_with(ADMIN_KEY, &args).await
    };
    let mut pool = "pool set default".to_owned();
    for number in 1..=sources {
        let source = format!("source set s{number} --address 127.0.9.{number}");
        administer(&source).await?;
        pool += &format!(" s{number}");
    }
    administer(&pool).await?;
    cell.start_worker("worker", &[])?;
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let load = Load {
        messages: MESSAGES / bench.part,
        size: 10 << 10,
        to: ONE_PROVIDER,
        flags: &[],
    };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}
