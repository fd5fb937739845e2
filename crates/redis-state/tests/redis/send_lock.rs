//! Send locks: only one process sends a job.

use std::time::Duration;

use model::JobId;

use crate::entries::history;
use crate::server::RedisServer;

const TTL: Duration = Duration::from_secs(30);

#[tokio::test]
async fn only_one_process_gets_the_send_lock() {
    let server = RedisServer::start();
    let one = history(&server);
    let another = history(&server);
    let job = JobId::fresh();
    let other = JobId::fresh();
    assert!(one.acquire_send_lock(job, TTL).await.unwrap());
    assert!(!another.acquire_send_lock(job, TTL).await.unwrap());
    assert!(another.acquire_send_lock(other, TTL).await.unwrap());
    server.run::<i64>(&format!("PEXPIRE {{test}}:reserved:{job} 1000")).await;
    assert!(one.acquire_send_lock(job, TTL).await.unwrap(), "it has it already");
    let left: i64 = server.run(&format!("PTTL {{test}}:reserved:{job}")).await;
    assert!((20_000..=30_000).contains(&left), "renewed: {left}");
    one.release_send_lock(job).await.unwrap();
    assert!(another.acquire_send_lock(job, TTL).await.unwrap());
}

#[tokio::test]
async fn the_send_lock_of_an_ended_job_is_refused() {
    let server = RedisServer::start();
    let one = history(&server);
    let another = history(&server);
    let job = JobId::fresh();
    one.mark_done(job, b"delivered", Duration::from_secs(60)).await.unwrap();
    assert!(!one.acquire_send_lock(job, TTL).await.unwrap());
    assert!(!another.acquire_send_lock(job, TTL).await.unwrap());
}

#[tokio::test]
async fn only_its_owner_releases_a_send_lock() {
    let server = RedisServer::start();
    let owner = history(&server);
    let former = history(&server);
    let job = JobId::fresh();
    assert!(owner.acquire_send_lock(job, TTL).await.unwrap());
    former.release_send_lock(job).await.unwrap();
    assert!(!former.acquire_send_lock(job, TTL).await.unwrap());
}

#[tokio::test]
async fn a_send_lock_takes_no_script_and_ends_with_its_job() {
    let server = RedisServer::start();
    let history = history(&server);
    let job = JobId::fresh();
    assert!(history.acquire_send_lock(job, TTL).await.unwrap());
    history.mark_done(job, b"delivered", TTL).await.unwrap();
    let keys: Vec<String> = server.run("KEYS *").await;
    assert_eq!(keys, [format!("{{test}}:done:{job}")]);
    let commands: String = server.run("INFO commandstats").await;
    assert!(!commands.contains("eval"), "{commands}");
}
