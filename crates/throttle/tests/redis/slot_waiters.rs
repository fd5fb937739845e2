//! A waiter without a slot gets the next slot that its worker gives up.

use std::sync::Arc;
use std::time::Duration;

use throttle::{Limits, Reason, Waiter};
use tokio::time::{Instant, timeout};

use crate::server::RedisServer;
use crate::worker::{Worker, bulk, limits, path, urgent};

/// How long a test watches that nothing happens.
const MOMENT: Duration = Duration::from_millis(100);
/// How long a waiter keeps its slot before it yields to the same or a lower class.
const MIN_SLOT_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

/// `holder` takes the only slot and a token. Returns how long `slot_waiter` waits for that slot.
async fn waited(
    worker: &Worker,
    holder: Arc<dyn Waiter>,
    slot_waiter: Arc<dyn Waiter>,
) -> Duration {
    let there = path("big");
    let limits = limits("1000/s", 1);
    let slot = worker.slot(&there, &limits, &holder).await.unwrap();
    slot.token(&limits).await;
    let asked = Instant::now();
    let waiting = worker.slot(&there, &limits, &slot_waiter);
    let yielding = async {
        slot.wanted().await;
        assert!(slot.is_wanted());
        drop(slot);
    };
    let (assigned, ()) = timeout(TIMEOUT, async { tokio::join!(waiting, yielding) })
        .await
        .expect("nothing was given up");
    let assigned = assigned.unwrap();
    assert!(assigned.is_valid());
    assigned.token(&limits).await;
    asked.elapsed()
}

#[tokio::test]
async fn bulk_gives_its_connection_up_for_urgent_mail_at_once() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let took = waited(&worker, bulk(), urgent()).await;
    assert!(took < MIN_SLOT_TIME / 2, "it waited like bulk: {took:?}");
}

#[tokio::test]
async fn a_slot_yields_to_the_same_or_a_lower_class_after_a_delay() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    for (holder, slot_waiter) in [(bulk(), bulk()), (urgent(), urgent()), (urgent(), bulk())] {
        let took = waited(&worker, holder, slot_waiter).await;
        assert!(took > MIN_SLOT_TIME - MOMENT, "it came too early: {took:?}");
    }
}

#[tokio::test]
async fn a_slot_yields_only_after_its_first_message() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let limits = limits("1000/s", 1);
    let slot = worker.slot(&there, &limits, &bulk()).await.unwrap();
    let urgent = urgent();
    let waiting = worker.slot(&there, &limits, &urgent);
    let using = async {
        assert!(timeout(MOMENT, slot.wanted()).await.is_err());
        assert!(slot.take(&limits).await.is_ok());
        assert!(slot.is_wanted());
        drop(slot);
    };
    let (assigned, ()) = tokio::join!(waiting, using);
    assert!(assigned.is_ok());
}

#[tokio::test]
async fn the_next_slot_goes_to_a_waiter_without_one() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let limits = Limits::new(None, 2);
    let many = bulk();
    let none = bulk();
    let mut held = Vec::new();
    for _ in 0..2 {
        held.push(worker.slot(&there, &limits, &many).await.unwrap());
    }
    let competing = async {
        // Refused at once, because this waiter already has slots.
        let wait = worker.slot(&there, &limits, &many).await.unwrap_err();
        assert_eq!(wait.reason, Reason::ConnectionsInUse);
        held.pop();
        let wait = worker.open(&there, &limits).await.unwrap_err();
        assert_eq!(wait.reason, Reason::ConnectionsInUse, "Redis never saw it free");
    };
    let waiting = worker.slot(&there, &limits, &none);
    // The waiter must register before a slot becomes free.
    let (assigned, ()) = tokio::join!(biased; waiting, competing);
    assert!(assigned.is_ok());
}

#[tokio::test]
async fn another_workers_released_slot_goes_to_a_waiter_without_one() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let there = path("big");
    let limits = Limits::new(None, 2);
    let many = bulk();
    let none = bulk();
    let _held = one.slot(&there, &limits, &many).await.unwrap();
    let others = two.open(&there, &limits).await.unwrap();
    let waiting = one.slot(&there, &limits, &none);
    let competing = async {
        // Refused at once, because this waiter already has a slot.
        assert!(one.slot(&there, &limits, &many).await.is_err());
        drop(others);
        while server.run::<u32>("ZCARD {test}:slots:big|mta-1").await > 1 {}
        assert!(one.slot(&there, &limits, &many).await.is_err());
    };
    let (got, ()) = tokio::join!(biased; waiting, competing);
    assert!(got.is_ok());
}

#[tokio::test]
async fn a_waiter_that_stops_leaves_no_slot_behind() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let limits = Limits::new(None, 1);
    let slot = worker.open(&there, &limits).await.unwrap();
    {
        let slot_waiter = bulk();
        let waiting = worker.slot(&there, &limits, &slot_waiter);
        tokio::pin!(waiting);
        assert!(timeout(MOMENT, &mut waiting).await.is_err(), "it is in use");
        drop(slot);
    }
    worker.open_soon(&there, &limits).await;
}

#[tokio::test]
async fn without_redis_a_connection_is_given_up_as_well() {
    let mut server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    server.kill();
    worker.reach(throttle::Mode::Local).await;
    let took = waited(&worker, bulk(), urgent()).await;
    assert!(took < MIN_SLOT_TIME, "it waited like bulk: {took:?}");
}
