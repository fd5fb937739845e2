//! Idempotency keys: claims, completion and expiry.

use redis_state::{Claim, KeyUse};

use crate::entries::{history, tenant};
use crate::server::RedisServer;

const KEY: &str = "receipt/4711";
const DAY: u32 = 20_000;
const REQUEST: KeyUse = KeyUse { fingerprint: [7; 32], day: DAY };
const THE_NEXT_DAY: KeyUse = KeyUse { day: DAY + 1, ..REQUEST };
const OTHER_REQUEST: KeyUse = KeyUse { fingerprint: [8; 32], day: DAY };

#[tokio::test]
async fn a_key_is_fresh_once_and_unfinished_until_it_is_completed() {
    let server = RedisServer::start();
    let history = history(&server);
    let acme = tenant("acme");
    let claim = async |request| history.claim(&acme, KEY, request).await.unwrap();
    assert_eq!(claim(&REQUEST).await, Claim::Fresh);
    assert_eq!(claim(&REQUEST).await, Claim::Unfinished(DAY));
    assert_eq!(claim(&THE_NEXT_DAY).await, Claim::Unfinished(DAY));
    history.complete(&acme, KEY, &REQUEST).await.unwrap();
    assert_eq!(claim(&REQUEST).await, Claim::Done(DAY));
    assert_eq!(claim(&THE_NEXT_DAY).await, Claim::Done(DAY));
}

#[tokio::test]
async fn a_different_request_conflicts_and_does_not_change_the_key() {
    let server = RedisServer::start();
    let history = history(&server);
    let acme = tenant("acme");
    let claim = async |request| history.claim(&acme, KEY, request).await.unwrap();
    assert_eq!(claim(&REQUEST).await, Claim::Fresh);
    assert_eq!(claim(&OTHER_REQUEST).await, Claim::Conflict);
    assert_eq!(claim(&REQUEST).await, Claim::Unfinished(DAY));
    history.complete(&acme, KEY, &REQUEST).await.unwrap();
    assert_eq!(claim(&OTHER_REQUEST).await, Claim::Conflict);
    assert_eq!(claim(&REQUEST).await, Claim::Done(DAY));
}

#[tokio::test]
async fn tenants_do_not_share_keys() {
    let server = RedisServer::start();
    let history = history(&server);
    let acme = tenant("acme");
    let globex = tenant("globex");
    history.complete(&acme, KEY, &REQUEST).await.unwrap();
    let claimed = history.claim(&globex, KEY, &OTHER_REQUEST).await.unwrap();
    assert_eq!(claimed, Claim::Fresh);
    let claimed = history.claim(&acme, KEY, &REQUEST).await.unwrap();
    assert_eq!(claimed, Claim::Done(DAY));
}

#[tokio::test]
async fn one_of_twenty_concurrent_claims_wins() {
    let server = RedisServer::start();
    let history = history(&server);
    let acme = tenant("acme");
    let claims = (0..20).map(|_| history.claim(&acme, KEY, &REQUEST));
    let mut first = 0;
    for claim in futures_util::future::join_all(claims).await {
        match claim.unwrap() {
            Claim::Fresh => first += 1,
            Claim::Unfinished(DAY) => {}
            claim @ (Claim::Unfinished(_) | Claim::Done(_) | Claim::Conflict) => {
                panic!("{claim:?}")
            }
        }
    }
    assert_eq!(first, 1);
}

#[tokio::test]
async fn a_key_is_remembered_for_more_than_a_day() {
    let server = RedisServer::start();
    let history = history(&server);
    let acme = tenant("acme");
    let left = async || {
        let ask = format!("PTTL {{test}}:idem:acme:{KEY}");
        let left: u64 = server.run(&ask).await;
        left
    };
    let day = 25 * 3600 * 1000;
    history.claim(&acme, KEY, &REQUEST).await.unwrap();
    assert!((day - 60_000..=day).contains(&left().await));
    history.complete(&acme, KEY, &REQUEST).await.unwrap();
    assert!((day - 60_000..=day).contains(&left().await));
}
