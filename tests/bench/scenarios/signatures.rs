//! Sends the same mail with and without DKIM signatures, in pairs of runs so that machine noise
//! affects both. Also measures the RSA operation alone.

use std::hint::black_box;
use std::num::NonZero;
use std::thread;

use anyhow::Context as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::RSA_PKCS1_SHA256;
use ingest::config::UnverifiedDomains;
use tests::meter::median;
use tokio::time::Instant;

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 24_000;
/// The domain in the From field of what `postrider load` sends.
const DOMAIN: &str = "load.example";
/// RSA operations that are measured on each core.
const OPERATIONS: u32 = 2000;

#[derive(Debug, Clone, Copy)]
enum Mail {
    Signed,
    Unsigned,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut signed = Vec::new();
    let mut unsigned = Vec::new();
    let mut rsa = Vec::new();
    for pair in 0..bench.runs {
        // Alternate the order, so that a machine that slows down favours neither.
        let mut order = [Mail::Unsigned, Mail::Signed];
        order.rotate_left(pair % 2);
        for mail in order {
            let figures = through(bench, mail).await?;
            match mail {
                Mail::Signed => signed.push(figures),
                Mail::Unsigned => unsigned.push(figures),
            }
        }
        rsa.push(rsa_operation()?);
    }
    let ratio = |of: fn(&Figures) -> f64| {
        let pairs = signed.iter().zip(&unsigned);
        let ratios = pairs.map(|(signed, unsigned)| of(signed) / of(unsigned));
        median(ratios.collect()).unwrap_or_default()
    };
    let costs = signed.iter().zip(&unsigned).zip(&rsa);
    let costs = costs
        .map(|((signed, unsigned), rsa)| (signed.cpu_s_per_1000 - unsigned.cpu_s_per_1000) / rsa);
    let more = [
        ("rsa_cpu_s_per_1000", median(rsa.clone()).unwrap_or_default()),
        ("difference_times_rsa", median(costs.collect()).unwrap_or_default()),
        ("part_of_unsigned_msgs_per_s", ratio(|run| run.msgs_per_s)),
        ("times_unsigned_cpu", ratio(|run| run.cpu_s_per_1000)),
    ];
    table.add(Row::of("unsigned", "postrider", &unsigned));
    let mut row = Row::of("signed", "postrider", &signed);
    row.more.splice(0..0, more);
    table.add(row);
    Ok(())
}

async fn through(bench: &Bench, mail: Mail) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        // The domain's records are not checked here.
        configure: |config| config.ingest.unverified_domains = UnverifiedDomains::Allow,
    };
    let mut cell = Cell::start(&dir, layout).await?;
    cell.start_worker("worker", &[])?;
    if matches!(mail, Mail::Signed) {
        cell.add_domain(DOMAIN).await?;
    }
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let load =
        Load { messages: MESSAGES / bench.part, size: 10 << 10, to: ONE_PROVIDER, flags: &[] };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

/// The seconds of CPU that 1,000 RSA operations take while every core does them, as in a busy worker.
fn rsa_operation() -> anyhow::Result<f64> {
    let key = KeyPair::generate(KeySize::Rsa2048).context("make an RSA key")?;
    let sign = || {
        let random = SystemRandom::new();
        let mut signature = [0; 256];
        black_box(key.sign(&RSA_PKCS1_SHA256, &random, &[7; 32], &mut signature)).is_ok()
    };
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| (0..OPERATIONS).all(|_| sign()));
        }
    });
    Ok(began.elapsed().as_secs_f64() * 1000.0 / f64::from(OPERATIONS))
}
