//! While Redis is down, workers keep sending and the limits still apply.

use std::time::Duration;

use throttle::{Limits, Mode, Reason, Settings};
use tokio::time::Instant;

use crate::server::RedisServer;
use crate::worker::{SLOT_TTL, Worker, limits, path, settings};

#[tokio::test]
async fn a_worker_starts_without_redis_and_finds_it_later() {
    let mut server = RedisServer::absent();
    let worker = Worker::launch(&server, settings("one"));
    assert_eq!(worker.mode(), Mode::Local);
    let unlimited_rate = throttle::Limits::new(None, 8);
    let held = [
        worker.open(&path("big"), &unlimited_rate).await.unwrap(),
        worker.open(&path("big"), &unlimited_rate).await.unwrap(),
    ];
    let wait = worker.open(&path("big"), &unlimited_rate).await.unwrap_err();
    assert_eq!(
        wait.reason,
        Reason::ConnectionsInUse,
        "8 connections among 4 assumed workers are 2"
    );
    server.launch();
    worker.reach(Mode::Shared).await;
    assert_eq!(worker.workers(), 1);
    assert_eq!(
        server.run::<u32>("ZCARD {test}:slots:big|mta-1").await,
        2,
        "open connections are counted"
    );
    drop(held);
}

#[tokio::test]
async fn a_killed_redis_leaves_each_worker_its_share() {
    let mut server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let limits = limits("20/s", 4).with_burst(4);
    server.kill();
    let start = Instant::now();
    let _first = two.open_soon(&path("big"), &limits).await;
    assert_eq!(two.mode(), Mode::Local);
    let _second = two.open_soon(&path("big"), &limits).await;
    let wait = two.open(&path("big"), &limits).await.unwrap_err();
    assert_eq!(wait.reason, Reason::ConnectionsInUse, "4 connections between 2 workers are 2");
    for _ in 0..6 {
        two.token(&path("big"), &limits).await;
    }
    // A newcomer gets a fifth of 20/s, and its bucket starts empty: 8 tokens take 2 s.
    assert!(start.elapsed() > Duration::from_millis(1980), "{:?}", start.elapsed());
    server.launch();
    one.reach(Mode::Shared).await;
    two.reach(Mode::Shared).await;
}

async fn two_registered_workers(server: &RedisServer) -> [Worker; 2] {
    let one = Worker::join(server, "one").await;
    // A new Redis may have been wiped, so it reports no user counts for one slot TTL.
    tokio::time::sleep(SLOT_TTL).await;
    let two = Worker::join(server, "two").await;
    let end = Instant::now() + SLOT_TTL * 2;
    while [&one, &two].map(|worker| worker.workers()) != [2, 2] {
        assert!(Instant::now() < end, "the worker count never reached 2");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    [one, two]
}

/// Kills Redis. Returns the fraction of 100/s that each worker uses in the next two seconds.
async fn rate_used_without_redis(
    server: &mut RedisServer,
    workers: [&Worker; 2],
    limits: &Limits,
) -> [f64; 2] {
    server.kill();
    let start = Instant::now();
    let time = Duration::from_secs(2);
    let there = &path("big");
    let taken = workers.map(|worker| async move {
        let mut taken = 0;
        let end = tokio::time::sleep_until(start + time);
        tokio::pin!(end);
        loop {
            tokio::select! {
                () = &mut end => return f64::from(taken) / time.as_secs_f64() / 100.0,
                () = worker.token(there, limits) => taken += 1,
            }
        }
    });
    let [one, two] = taken;
    let (one, two) = tokio::join!(one, two);
    [one, two]
}

#[tokio::test]
async fn a_lone_worker_leaves_some_rate_to_newcomers() {
    let mut server = RedisServer::start();
    let [one, two] = two_registered_workers(&server).await;
    let limits = limits("100/s", 1).with_burst(1);
    let _slot = one.open(&path("big"), &limits).await.unwrap();
    // The second worker gets no connection, but takes tokens once Redis is down.
    two.open(&path("big"), &limits).await.unwrap_err();
    let used = rate_used_without_redis(&mut server, [&one, &two], &limits).await;
    assert!(used[0] > 0.6 && used[1] > 0.1, "{used:?}");
    assert!(used.iter().sum::<f64>() < 1.02, "{used:?}");
}

#[tokio::test]
async fn a_newcomer_has_the_rate_kept_for_newcomers() {
    let mut server = RedisServer::start();
    let [one, two] = two_registered_workers(&server).await;
    let limits = limits("100/s", 4).with_burst(1);
    let _slot = one.open(&path("big"), &limits).await.unwrap();
    let _later = two.open_soon(&path("big"), &limits).await;
    let used = rate_used_without_redis(&mut server, [&one, &two], &limits).await;
    assert!(used.iter().all(|used| *used > 0.1), "{used:?}");
    assert!(used.iter().sum::<f64>() < 1.02, "{used:?}");
}

#[tokio::test]
async fn an_idle_worker_leaves_its_rate_to_others() {
    let mut server = RedisServer::start();
    let [one, two] = two_registered_workers(&server).await;
    let limits = limits("100/s", 4).with_burst(1);
    let _slot = one.open_soon(&path("big"), &limits).await;
    drop(two.open_soon(&path("big"), &limits).await);
    let start = Instant::now();
    while start.elapsed() < SLOT_TTL * 2 {
        one.token(&path("big"), &limits).await;
    }
    let used = rate_used_without_redis(&mut server, [&one, &two], &limits).await;
    assert!(used[0] > 0.6 && used[1] > 0.1, "{used:?}");
    assert!(used.iter().sum::<f64>() < 1.02, "{used:?}");
}

#[tokio::test]
async fn two_workers_share_a_rate_evenly() {
    let mut server = RedisServer::start();
    let [one, two] = two_registered_workers(&server).await;
    let limits = limits("100/s", 4).with_burst(1);
    let _slots =
        [one.open_soon(&path("big"), &limits).await, two.open_soon(&path("big"), &limits).await];
    // Wait until each worker has received and reported a user count of 2.
    let there = path("big");
    let end = Instant::now() + SLOT_TTL * 3;
    let mut confirmed: Vec<u32> = Vec::new();
    while confirmed != [2, 2] {
        assert!(Instant::now() < end, "{confirmed:?}");
        tokio::join!(one.token(&there, &limits), two.token(&there, &limits));
        confirmed = server.run("HVALS {test}:slots:big|mta-1|told").await;
    }
    // The worker that reported first needs one more request to be confirmed.
    tokio::time::sleep(Duration::from_millis(260)).await;
    tokio::join!(one.token(&there, &limits), two.token(&there, &limits));
    let used = rate_used_without_redis(&mut server, [&one, &two], &limits).await;
    assert!(used.iter().all(|used| *used > 0.4), "{used:?}");
    assert!(used.iter().sum::<f64>() < 1.02, "{used:?}");
}

#[tokio::test]
async fn a_frozen_redis_delays_one_permit() {
    let server = RedisServer::start();
    let worker =
        Worker::launch(&server, Settings { slot_ttl: Duration::from_secs(12), ..settings("one") });
    worker.reach(Mode::Shared).await;
    server.freeze();
    let limits = limits("1000/s", 100);
    let start = Instant::now();
    let _ = worker.open(&path("big"), &limits).await;
    assert!(start.elapsed() >= Duration::from_millis(240));
    let start = Instant::now();
    for _ in 0..20 {
        drop(worker.open(&path("big"), &limits).await);
    }
    assert!(start.elapsed() < Settings::default().deadline * 5, "most of the 20 calls waited");
    server.thaw();
    worker.reach(Mode::Shared).await;
}

#[tokio::test]
async fn a_frozen_redis_delays_returned_slots_once() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("1000/s", 100);
    let one = worker.open_soon(&path("big"), &limits).await;
    let other = worker.open_soon(&path("big"), &limits).await;
    server.freeze();
    let start = Instant::now();
    drop(one);
    // The first release is still in progress when the second begins.
    tokio::time::sleep(Duration::from_millis(50)).await;
    drop(other);
    for _ in 0..20 {
        drop(worker.open(&path("big"), &limits).await);
    }
    assert!(start.elapsed() < Settings::default().deadline * 5, "most of the 20 calls waited");
    server.thaw();
    worker.reach(Mode::Shared).await;
}

#[tokio::test]
async fn a_slot_beyond_the_share_goes_stale_before_it_expires() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let limits = limits("100/s", 2);
    let first = two.open(&path("big"), &limits).await.unwrap();
    let second = two.open(&path("big"), &limits).await.unwrap();
    server.freeze();
    let frozen = Instant::now();
    two.reach(Mode::Local).await;
    while second.is_valid() {
        assert!(frozen.elapsed() < SLOT_TTL, "still used when others may have it");
        tokio::task::yield_now().await;
    }
    assert!(first.is_valid(), "one of two connections is this worker's share");
    server.thaw();
    two.reach(Mode::Shared).await;
    assert!(second.is_valid(), "it is renewed again");
    drop(one);
}

#[tokio::test]
async fn waiters_notice_that_redis_is_back() {
    let mut server = RedisServer::absent();
    let worker = Worker::launch(&server, settings("one"));
    let hourly = limits("1/h", 1);
    let there = path("big");
    let start = Instant::now();
    let waiting = worker.token(&there, &hourly);
    let returning = async {
        server.launch();
        worker.reach(Mode::Shared).await;
    };
    tokio::join!(waiting, returning);
    assert!(start.elapsed() < Duration::from_secs(10));
}

#[tokio::test]
async fn a_short_outage_does_not_switch_the_cell_to_local_shares() {
    let server = RedisServer::start();
    let worker = Worker::launch(
        &server,
        Settings { return_jitter: Duration::from_secs(5), ..settings("one") },
    );
    worker.reach(Mode::Shared).await;
    server.freeze();
    let _ = worker.take(&path("big"), &limits("10/s", 1)).await;
    assert_eq!(worker.mode(), Mode::Local);
    server.thaw();
    worker.reach(Mode::Shared).await;
    assert!(!server.run::<bool>("HEXISTS {test}:epoch apart").await);
}

#[tokio::test]
async fn returning_workers_leave_others_connections_alone() {
    let server = RedisServer::start();
    let [one, two] = two_registered_workers(&server).await;
    let limits = limits("1000/s", 2);
    let _ones = one.open_soon(&path("big"), &limits).await;
    let _twos = two.open_soon(&path("big"), &limits).await;
    // Stop its heartbeat, so that Redis finds no buffered renewal after the thaw.
    two.die();
    server.freeze();
    one.reach(Mode::Local).await;
    tokio::time::sleep(SLOT_TTL).await;
    server.thaw();
    one.reach(Mode::Shared).await;
    let back = Instant::now();
    let wait = one.open(&path("big"), &limits).await.unwrap_err();
    assert_eq!(wait.reason, Reason::ConnectionsInUse);
    // A worker that does not reconnect loses its slot.
    let _another = one.open_soon(&path("big"), &limits).await;
    assert!(back.elapsed() > SLOT_TTL / 2, "{:?}", back.elapsed());
}
