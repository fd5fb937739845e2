//! The sizes of tests, and the random times of faults. The same seed gives the same times.

pub(crate) mod disk;
pub(crate) mod redis;
pub(crate) mod relay;
pub(crate) mod routes;

use std::str::FromStr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The number of messages per fault test in `make proof`.
const MESSAGES: usize = 20_000;
/// The default size of a backlog.
const BACKLOG: usize = 200_000;
/// How long `make proof` pauses a process.
const STANDSTILL: Duration = Duration::from_secs(40);

/// `small` by default, `full` in `make proof`, which sets `POSTRIDER_PROOF`.
pub fn sized<T>(small: T, full: T) -> T {
    match runtime::environment("POSTRIDER_PROOF") {
        Some(_) => full,
        None => small,
    }
}

/// How many messages a measurement of large backlogs queues: `POSTRIDER_BACKLOG_MESSAGES`.
pub fn backlog() -> usize {
    number("POSTRIDER_BACKLOG_MESSAGES").unwrap_or(BACKLOG)
}

/// How many messages a test of faults sends.
pub fn messages(small: usize) -> usize {
    sized(small, MESSAGES)
}

/// How long a process is paused.
pub fn standstill(short: Duration) -> Duration {
    sized(short, STANDSTILL)
}

/// The timeout for accepted mail: `POSTRIDER_TEST_PATIENCE` seconds, or `long` if that is not set.
pub fn patience(long: Duration) -> Duration {
    number("POSTRIDER_TEST_PATIENCE").map_or(long, Duration::from_secs)
}

/// `count` different moments of a run, each as the number of messages that are done by then, in order. The run is cut
/// into `count` equal parts; a fault strikes somewhere in the first three quarters of each. Prints the seed;
/// `POSTRIDER_TEST_SEED` repeats a run.
pub fn moments(count: usize, messages: usize) -> Vec<usize> {
    let seed = number("POSTRIDER_TEST_SEED").unwrap_or_else(rand::random::<u32>);
    println!("POSTRIDER_TEST_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed.into());
    let part = messages / count;
    (0..count).map(|index| index * part + random.random_range(part / 20..part * 3 / 4)).collect()
}

/// The number that an environment variable holds; `None` if it is not set.
pub fn number<T: FromStr>(variable: &str) -> Option<T> {
    runtime::environment(variable)?.parse().ok()
}
