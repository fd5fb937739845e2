//! Completion records.

use std::time::Duration;

use bytes::Bytes;
use model::JobId;

use crate::entries::history;
use crate::server::RedisServer;

#[tokio::test]
async fn a_completion_record_gives_back_the_event_that_ended_the_job() {
    let server = RedisServer::start();
    let elsewhere = history(&server);
    let history = history(&server);
    let ended = JobId::fresh();
    let other = JobId::fresh();
    history.mark_done(ended, b"\0delivered\r\n", Duration::from_secs(60)).await.unwrap();
    let event = elsewhere.done(ended).await.unwrap();
    assert_eq!(event, Some(Bytes::from_static(b"\0delivered\r\n")));
    assert_eq!(elsewhere.done(other).await.unwrap(), None);
}

#[tokio::test]
async fn a_completion_record_has_the_given_ttl() {
    let server = RedisServer::start();
    let history = history(&server);
    let job = JobId::fresh();
    history.mark_done(job, b"bounced", Duration::from_secs(60)).await.unwrap();
    let left: u64 = server.run(&format!("PTTL {{test}}:done:{job}")).await;
    assert!((50_000..=60_000).contains(&left), "{left} ms");
}

#[tokio::test]
async fn the_first_completion_record_wins() {
    let server = RedisServer::start();
    let elsewhere = history(&server);
    let history = history(&server);
    let job = JobId::fresh();
    let ttl = Duration::from_secs(60);
    assert_eq!(history.mark_done(job, b"delivered", ttl).await.unwrap(), None);
    for process in [elsewhere, history] {
        let earlier = process.mark_done(job, b"expired", ttl).await.unwrap();
        assert_eq!(earlier, Some(Bytes::from_static(b"delivered")));
        assert_eq!(process.done(job).await.unwrap(), earlier);
    }
}

#[tokio::test]
async fn own_completions_are_known_without_redis() {
    let mut server = RedisServer::start();
    let history = history(&server);
    let before = JobId::fresh();
    let meanwhile = JobId::fresh();
    let other = JobId::fresh();
    let ttl = Duration::from_secs(60);
    history.mark_done(before, b"delivered", ttl).await.unwrap();
    server.kill();
    history.mark_done(meanwhile, b"bounced", ttl).await.unwrap_err();
    let known = async |job| history.done(job).await.unwrap();
    assert_eq!(known(before).await.as_deref(), Some(&b"delivered"[..]));
    assert_eq!(known(meanwhile).await.as_deref(), Some(&b"bounced"[..]));
    assert!(history.done(other).await.is_err());
    let earlier = history.mark_done(before, b"expired", ttl).await.unwrap();
    assert_eq!(earlier.as_deref(), Some(&b"delivered"[..]));
}

#[tokio::test]
async fn an_emptied_record_still_says_that_its_job_has_ended() {
    let server = RedisServer::start();
    let worker = history(&server);
    let elsewhere = history(&server);
    let job = JobId::fresh();
    let other = JobId::fresh();
    let ttl = Duration::from_secs(600);
    worker.mark_done(job, b"delivered", ttl).await.unwrap();
    elsewhere.empty_completions(&[job, other]).await.unwrap();
    assert_eq!(elsewhere.done(job).await.unwrap(), Some(Bytes::new()));
    assert_eq!(elsewhere.done(other).await.unwrap(), None);
    assert!(!elsewhere.acquire_send_lock(job, ttl).await.unwrap());
    let earlier = elsewhere.mark_done(job, b"expired", ttl).await.unwrap();
    assert_eq!(earlier, Some(Bytes::new()));
    let left: i64 = server.run(&format!("TTL {{test}}:done:{job}")).await;
    assert!((1..=600).contains(&left), "{left} s");
}
