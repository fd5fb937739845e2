//! While Redis is down, calls fail fast.

use std::time::Duration;

use futures_util::FutureExt as _;
use model::JobId;
use redis_state::{History, RedisStateError, Settings};

use crate::server::RedisServer;

const PAUSE: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(10);

fn history(server: &RedisServer) -> History {
    let settings = Settings { pause: PAUSE, ..Settings::for_cell("test") };
    History::connect(&server.url(), settings).unwrap()
}

/// Waits until a call succeeds.
async fn wait_for_redis(history: &History) {
    let answers = async {
        while let Err(error) = history.done(JobId::fresh()).await {
            assert!(error.is_transient(), "{error}");
            tokio::time::sleep(PAUSE / 10).await;
        }
    };
    tokio::time::timeout(TIMEOUT, answers).await.expect("it never came back");
}

/// Whether a call fails when it is first polled, so without waiting for the network or a timer.
fn fails_without_waiting(history: &History) -> bool {
    matches!(history.done(JobId::fresh()).now_or_never(), Some(Err(RedisStateError::Unavailable)))
}

#[tokio::test]
async fn a_history_works_once_redis_is_there() {
    let mut server = RedisServer::absent();
    let history = history(&server);
    assert!(history.done(JobId::fresh()).await.unwrap_err().is_transient());
    assert!(fails_without_waiting(&history));
    server.launch();
    wait_for_redis(&history).await;
}

#[tokio::test]
async fn a_killed_redis_is_found_again_when_it_returns() {
    let mut server = RedisServer::start();
    let history = history(&server);
    wait_for_redis(&history).await;
    server.kill();
    assert!(history.done(JobId::fresh()).await.is_err());
    assert!(matches!(history.done(JobId::fresh()).await, Err(RedisStateError::Unavailable)));
    server.launch();
    wait_for_redis(&history).await;
}

#[tokio::test]
async fn a_frozen_redis_delays_one_call_and_one_reconnect() {
    let server = RedisServer::start();
    let history = history(&server);
    wait_for_redis(&history).await;
    server.freeze();
    assert!(matches!(history.done(JobId::fresh()).await, Err(RedisStateError::Timeout)));
    assert!(history.done(JobId::fresh()).await.is_err());
    assert!(fails_without_waiting(&history));
    server.thaw();
    wait_for_redis(&history).await;
}

#[tokio::test]
async fn completion_records_are_written_right_after_a_stall() {
    let server = RedisServer::start();
    // A busy machine must not cause a second timeout.
    let deadline = Duration::from_secs(3);
    let settings = Settings { deadline, connect_timeout: deadline, ..Settings::default() };
    let other_worker = History::connect(&server.url(), settings.clone()).unwrap();
    let history = History::connect(&server.url(), settings).unwrap();
    wait_for_redis(&history).await;
    server.freeze();
    let (first, second) = tokio::join!(history.done(JobId::fresh()), history.done(JobId::fresh()));
    assert!(first.is_err() && second.is_err());
    server.thaw();
    let job = JobId::fresh();
    history.mark_done(job, b"delivered", TIMEOUT).await.unwrap();
    assert_eq!(other_worker.done(job).await.unwrap().unwrap(), "delivered");
}

#[tokio::test]
async fn calls_fail_fast_if_redis_accepts_connections_but_no_writes() {
    let server = RedisServer::start();
    let history = history(&server);
    wait_for_redis(&history).await;
    let () = server.run("CLIENT PAUSE 60000 WRITE").await;
    for _ in 0..2 {
        assert!(history.mark_done(JobId::fresh(), b"delivered", TIMEOUT).await.is_err());
    }
    assert!(fails_without_waiting(&history));
}

#[tokio::test]
async fn callers_that_come_before_the_first_connection_share_it() {
    let server = RedisServer::start();
    let history = history(&server);
    let (first, second) = tokio::join!(history.done(JobId::fresh()), history.done(JobId::fresh()));
    assert!(first.is_ok() && second.is_ok());
}

#[test]
fn a_malformed_redis_address_is_refused() {
    let refused = History::connect("not an address", Settings::default());
    assert!(matches!(refused, Err(RedisStateError::Address(_))));
}
