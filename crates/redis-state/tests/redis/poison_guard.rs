//! The poison-message guard.

use model::JobId;

use crate::entries::history;
use crate::server::RedisServer;

#[tokio::test]
async fn other_processes_that_did_not_end_an_attempt_are_counted() {
    let server = RedisServer::start();
    let first = history(&server);
    let second = history(&server);
    let third = history(&server);
    let job = JobId::fresh();
    let other = JobId::fresh();
    assert_eq!(first.begin_attempt(job).await.unwrap(), 0);
    assert_eq!(second.begin_attempt(job).await.unwrap(), 1);
    assert_eq!(third.begin_attempt(job).await.unwrap(), 2);
    assert_eq!(third.begin_attempt(other).await.unwrap(), 0);
    third.end_attempt(job).await.unwrap();
    assert_eq!(first.begin_attempt(job).await.unwrap(), 0);
}

#[tokio::test]
async fn a_process_does_not_count_its_own_attempts() {
    let server = RedisServer::start();
    let history = history(&server);
    let job = JobId::fresh();
    for _ in 0..5 {
        assert_eq!(history.begin_attempt(job).await.unwrap(), 0);
    }
    let left: i64 = server.run(&format!("PTTL {{test}}:intent:{job}")).await;
    assert!(left > 0, "{left}");
}

#[tokio::test]
async fn an_attempt_that_did_not_begin_is_not_counted() {
    let server = RedisServer::start();
    let first = history(&server);
    let second = history(&server);
    let job = JobId::fresh();
    first.begin_attempt(job).await.unwrap();
    first.withdraw_attempt(job).await.unwrap();
    assert_eq!(second.begin_attempt(job).await.unwrap(), 0);
}
