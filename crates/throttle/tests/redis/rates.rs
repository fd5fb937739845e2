//! Rates apply to all workers together, with one request to Redis per token lease.

use std::time::Duration;

use throttle::{Limits, Mode, Reason, Settings, Wait};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::server::RedisServer;
use crate::worker::{Worker, bulk, limits, path, settings};

/// What scheduling on a busy machine may add between a grant and the moment the test notes it.
const SLACK: Duration = Duration::from_millis(20);
/// The duration of a token lease, in tests that depend on it.
const LEASE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `sessions` greedy sessions in each worker for `time`. Returns when each token arrived.
#[allow(clippy::disallowed_methods, reason = "a test runs its own tasks")]
async fn arrivals(
    workers: &[Worker],
    sessions: usize,
    limits: Limits,
    time: Duration,
) -> Vec<Instant> {
    let end = Instant::now() + time;
    let mut running = JoinSet::new();
    for worker in workers {
        for _ in 0..sessions {
            let throttle = (**worker).clone();
            running.spawn(async move {
                let mut arrivals = Vec::new();
                let there = path("big");
                let waiter = bulk();
                let token = || throttle.token(&there, &limits, &waiter);
                while let Ok(()) = tokio::time::timeout_at(end, token()).await {
                    arrivals.push(Instant::now());
                }
                arrivals
            });
        }
    }
    let mut arrivals = running.join_all().await.concat();
    arrivals.sort();
    arrivals
}

/// The largest excess over `burst + rate * window`, over all windows.
fn excess(arrivals: &[Instant], burst: f64, rate: f64) -> f64 {
    let mut worst = f64::MIN;
    for (first, start) in arrivals.iter().enumerate() {
        for (last, end) in arrivals.iter().enumerate().skip(first) {
            let window = (*end - *start + SLACK).as_secs_f64();
            let count = f64::from(u32::try_from(last - first + 1).unwrap());
            worst = worst.max(count - (burst + rate * window));
        }
    }
    worst
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_workers_together_keep_the_rate() {
    let server = RedisServer::start();
    let mut workers = Vec::new();
    for name in ["one", "two", "three"] {
        workers.push(Worker::join(&server, name).await);
    }
    let limits = limits("300/s", 10).with_burst(60);
    let arrivals = arrivals(&workers, 10, limits, Duration::from_secs(2)).await;
    let excess = excess(&arrivals, 60.0, 300.0);
    assert!(excess <= 0.0, "{excess} too many");
    assert!(arrivals.len() > 400, "only {} of about 650 came", arrivals.len());
}

#[tokio::test]
async fn returned_tokens_do_not_overfill_the_bucket() {
    let server = RedisServer::start();
    let mut workers = Vec::new();
    for name in ["one", "two"] {
        let settings = Settings { lease: LEASE, ..settings(name) };
        workers.push(Worker::launch(&server, settings));
    }
    for worker in &workers {
        worker.reach(Mode::Shared).await;
    }
    // Of the burst of 60, 30 are in the bucket, and 30 are leased for half a second.
    let limits = limits("60/s", 10).with_burst(60);
    arrivals(&workers, 10, limits, Duration::from_secs(1)).await;
    full(&server).await;
    workers[0].token(&path("big"), &limits).await;
    // Wait until the leased tokens have almost expired.
    tokio::time::sleep(LEASE * 4 / 5).await;
    let start = Instant::now();
    let mut count = 0.0;
    for worker in &workers {
        while worker.take(&path("big"), &limits).await.is_ok() {
            count += 1.0;
        }
    }
    let refilled = 60.0 * (start.elapsed() + SLACK).as_secs_f64();
    assert!(count <= 60.0 + refilled, "{count} at once");
    assert!(count > 40.0, "only {count} at once: nothing was kept back");
}

#[tokio::test]
async fn a_small_burst_does_not_slow_the_rate_down() {
    let server = RedisServer::start();
    let workers = [Worker::join(&server, "one").await];
    let limits = limits("100/s", 10).with_burst(1);
    let arrivals = arrivals(&workers, 5, limits, Duration::from_secs(1)).await;
    assert!((50..=101).contains(&arrivals.len()), "{} of about 100 came", arrivals.len());
}

#[tokio::test]
async fn waiting_sessions_ask_once_per_lease() {
    let server = RedisServer::start();
    let workers = [Worker::join(&server, "one").await];
    let limits = limits("2000/s", 10);
    let arrivals = arrivals(&workers, 100, limits, Duration::from_secs(1)).await;
    let requests = requests(&server).await;
    assert!(arrivals.len() > 1500, "only {} came", arrivals.len());
    assert!(requests < 40, "{requests} requests for {} messages", arrivals.len());
}

/// Waits until the bucket is full and its key has expired.
async fn full(server: &RedisServer) {
    let filled = async {
        while server.run::<u32>("EXISTS {test}:rate:big|mta-1").await > 0 {
            tokio::time::sleep(SLACK).await;
        }
    };
    tokio::time::timeout(TIMEOUT, filled).await.expect("the bucket never filled up");
}

async fn requests(server: &RedisServer) -> u32 {
    let stats: String = server.run("INFO commandstats").await;
    let line = stats.lines().find(|line| line.starts_with("cmdstat_evalsha:calls=")).unwrap();
    let calls = line.trim_start_matches("cmdstat_evalsha:calls=").split(',').next().unwrap();
    calls.parse().unwrap()
}

#[tokio::test]
async fn retry_after_is_the_time_until_the_next_token() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("60/min", 1);
    assert_eq!(worker.take(&path("big"), &limits).await, Ok(()));
    let Err(Wait { reason, retry_after }) = worker.take(&path("big"), &limits).await else {
        panic!("two tokens at once");
    };
    assert_eq!(reason, Reason::RateLimited);
    assert!((Duration::from_millis(800)..=Duration::from_secs(1)).contains(&retry_after));
    tokio::time::sleep(retry_after).await;
    assert_eq!(worker.take(&path("big"), &limits).await, Ok(()));
}

#[tokio::test]
async fn waiters_are_served_in_turn() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("50/s", 1).with_burst(1);
    let served = std::sync::Mutex::new(Vec::new());
    let session = |name| {
        let worker = &worker;
        let served = &served;
        async move {
            worker.token(&path("big"), &limits).await;
            served.lock().unwrap().push(name);
        }
    };
    tokio::join!(session(1), session(2), session(3), session(4));
    assert_eq!(served.into_inner().unwrap(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_new_rate_changes_the_bucket_and_not_its_key() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let hourly = limits("1/h", 1);
    assert_eq!(worker.take(&path("big"), &hourly).await, Ok(()));
    let wait = worker.take(&path("big"), &hourly).await.unwrap_err();
    assert!(wait.retry_after > Duration::from_secs(3500));
    let wait = worker.take(&path("big"), &limits("10/s", 1).with_burst(1)).await.unwrap_err();
    assert!(wait.retry_after <= Duration::from_millis(100), "the old debt holds: {wait:?}");
    let keys: Vec<String> = server.run("KEYS {test}:rate:*|mta-1").await;
    assert_eq!(keys, ["{test}:rate:big|mta-1"]);
}

#[tokio::test]
async fn a_path_without_a_rate_requests_no_tokens() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let unlimited = Limits::new(None, 1);
    worker.token(&path("big"), &unlimited).await;
    assert_eq!(worker.take(&path("big"), &unlimited).await, Ok(()));
    assert!(worker.open(&path("big"), &unlimited).await.is_ok());
    assert_eq!(server.run::<u32>("EXISTS {test}:rate:big|mta-1").await, 0);
}

#[tokio::test]
async fn a_new_rate_applies_to_waiters() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let hourly = limits("1/h", 1);
    let faster = limits("10/s", 1);
    worker.token(&there, &hourly).await;
    let start = Instant::now();
    tokio::join!(worker.token(&there, &hourly), worker.token(&there, &faster));
    assert!(start.elapsed() < Duration::from_secs(5));
}
