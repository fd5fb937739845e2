//! Runs real workers in worlds that a seed draws, and checks the promises of the scheduler (docs/internals/scheduler.md).
//!
//! `make proof WHAT=scheduler SEEDS=17..18` repeats one world. With `SIMULATION_LOG=debug`, it shows the workers' log.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test, with servers of its own"
)]

mod contract;
mod edges;
mod properties;
mod run;
mod world;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::Context as _;
use parking_lot::Mutex;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

use crate::world::World;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The worlds of `make test`, unless `SIMULATION_SEEDS` names others. They take little CPU, and have different shapes.
const SEEDS: [u64; 16] = [60, 91, 79, 4, 9, 13, 38, 58, 71, 110, 154, 170, 171, 1417, 1558, 56661];

/// Each world runs in a process of its own, which is this test again, on the simulated kernel.
#[test]
fn the_scheduler_keeps_its_promises_in_any_world() -> anyhow::Result<()> {
    if let Ok(seed) = std::env::var("SIMULATION_SEED") {
        return simulate(seed.parse()?);
    }
    let libraries = Libraries::build()?;
    let seeds = Mutex::new(seeds()?.into_iter());
    let next_seed = || seeds.lock().next();
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    if !passes_in_child(&libraries, seed) {
                        failed.lock().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    anyhow::ensure!(failed.is_empty(), "the worlds of these seeds violate a promise: {failed:?}");
    Ok(())
}

#[test]
fn a_seed_takes_the_same_course_again() -> anyhow::Result<()> {
    // A world with many sites, whose order matters.
    const SEED: u64 = 5;
    let libraries = Libraries::build()?;
    let report = || String::from_utf8(run_child(&libraries, SEED).stderr);
    let first = report()?;
    assert!(first.contains("accepted:"), "{first}");
    assert_eq!(first, report()?);
    Ok(())
}

fn seeds() -> anyhow::Result<Vec<u64>> {
    let Ok(seeds) = std::env::var("SIMULATION_SEEDS") else {
        return Ok(SEEDS.to_vec());
    };
    let (first, end) = seeds.split_once("..").context("write SIMULATION_SEEDS as 0..100")?;
    Ok((first.parse::<u64>()?..end.parse()?).collect())
}

/// The compiled C files of `edges`.
struct Libraries {
    kernel: PathBuf,
    redis_clock: PathBuf,
}

impl Libraries {
    fn build() -> anyhow::Result<Self> {
        Ok(Self { kernel: compile("kernel")?, redis_clock: compile("redis_clock")? })
    }
}

fn compile(name: &str) -> anyhow::Result<PathBuf> {
    let source = format!("{}/tests/simulation/edges/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("simulated_{name}.so"));
    // Another run may have the library loaded, so it is replaced and not overwritten.
    let built = library.with_extension(rand::random::<u64>().to_string());
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", &source, "-o"]).arg(&built);
    anyhow::ensure!(compiler.status().context("run cc")?.success(), "{source} does not compile");
    std::fs::rename(built, &library)?;
    Ok(library)
}

/// Runs the world of `seed` in a process of its own.
fn run_child(libraries: &Libraries, seed: u64) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_scheduler_keeps_its_promises_in_any_world"])
        .args(["--test-threads=1", "--nocapture"])
        .env("LD_PRELOAD", &libraries.kernel)
        .env(edges::throttle_redis::CLOCK_LIBRARY, &libraries.redis_clock)
        // Purging reads the clock, which advances it, at moments that depend on addresses.
        .env("MIMALLOC_PURGE_DELAY", "-1")
        .env("SIMULATION_SEED", seed.to_string())
        .output()
        .unwrap()
}

/// Whether the world of `seed` keeps the promises. If not, prints its report.
fn passes_in_child(libraries: &Libraries, seed: u64) -> bool {
    let output = run_child(libraries, seed);
    if !output.status.success() || std::env::var_os("SIMULATION_LOG").is_some() {
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    }
    output.status.success()
}

fn simulate(seed: u64) -> anyhow::Result<()> {
    let world = World::draw(seed);
    let control = run::run(&world.control())?;
    // The log must not change the world's course. So the clock is read in any case, and the filter has no hash maps.
    let uptime = fmt::time::uptime();
    if let Ok(filter) = std::env::var("SIMULATION_LOG") {
        let log = fmt::layer().with_timer(uptime).with_writer(std::io::stderr);
        tracing_subscriber::registry().with(filter.parse::<Targets>()?).with(log).init();
    }
    let outcome = run::run(&world)?;
    eprintln!("Seed {seed}: {}", properties::timeline(&world, &outcome));
    let violations = properties::violations(&world, &outcome, &control);
    anyhow::ensure!(violations.is_empty(), "\n{}", violations.join("\n"));
    Ok(())
}
