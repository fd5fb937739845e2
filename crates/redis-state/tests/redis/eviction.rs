//! The checks of eviction and persistence.

use redis_state::Persistence;

use crate::entries::history;
use crate::server::RedisServer;

#[tokio::test]
async fn eviction_needs_a_memory_limit_and_a_policy() {
    let server = RedisServer::start();
    let history = history(&server);
    assert_eq!(history.outdated_version().await.unwrap(), None);
    assert_eq!(history.eviction().await.unwrap(), None);
    let () = server.run("CONFIG SET maxmemory-policy volatile-lru").await;
    assert_eq!(history.eviction().await.unwrap(), None, "without a bound");
    let () = server.run("CONFIG SET maxmemory 100mb").await;
    let policy = history.eviction().await.unwrap();
    assert_eq!(policy.as_deref(), Some("volatile-lru"));
    let () = server.run("CONFIG SET maxmemory-policy noeviction").await;
    assert_eq!(history.eviction().await.unwrap(), None);
}

#[tokio::test]
async fn the_eviction_check_fails_while_redis_is_down() {
    let history = history(&RedisServer::absent());
    assert!(history.eviction().await.is_err());
}

#[tokio::test]
async fn persistence_follows_the_appendonly_setting() {
    let server = RedisServer::start();
    let history = history(&server);
    assert_eq!(history.persistence().await.unwrap(), Persistence::Lost);
    let () = server.run("CONFIG SET appendonly yes").await;
    assert_eq!(history.persistence().await.unwrap(), Persistence::Kept);
}
