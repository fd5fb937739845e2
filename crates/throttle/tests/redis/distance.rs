//! Workers take turns. A worker far from Redis gets its part of the rate, and a worker that has
//! left delays the others only briefly.

use std::time::Duration;

use throttle::{Mode, Throttle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::server::RedisServer;
use crate::worker::{Worker, bulk, limits, path, settings};

/// The round-trip time between two zones of one region.
const ROUND_TRIP: Duration = Duration::from_millis(2);
const SESSIONS: usize = 5;
const TIME: Duration = Duration::from_secs(3);

/// Starts a proxy to `server` that adds [`ROUND_TRIP`], and returns its URL.
async fn delayed_proxy(server: &RedisServer, relaying: &mut JoinSet<()>) -> String {
    let socket = server.url().replace("redis+unix://", "");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    relaying.spawn(async move {
        let mut passing = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            client.set_nodelay(true).unwrap();
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = UnixStream::connect(&socket).await.unwrap().into_split();
            passing.spawn(carry(from_client, to_server));
            passing.spawn(carry(from_server, to_client));
        }
    });
    url
}

async fn carry(
    mut from: impl AsyncReadExt + Unpin + Send,
    mut to: impl AsyncWriteExt + Unpin + Send,
) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        sleep(ROUND_TRIP / 2).await;
        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// How many tokens of `rate` come to `worker` until `end`.
async fn tokens(worker: &Throttle, rate: &str, end: Instant) -> usize {
    let mut taking = JoinSet::new();
    for _ in 0..SESSIONS {
        let throttle = worker.clone();
        let limits = limits(rate, 10);
        taking.spawn(async move {
            let there = path("big");
            let waiter = bulk();
            let mut count = 0;
            while timeout_at(end, throttle.token(&there, &limits, &waiter)).await.is_ok() {
                count += 1;
            }
            count
        });
    }
    taking.join_all().await.into_iter().sum()
}

#[tokio::test]
async fn a_distant_worker_has_its_share_of_a_rate() {
    for rate in ["5/s", "1000/s"] {
        let server = RedisServer::start();
        let mut relaying = JoinSet::new();
        let near = Worker::join(&server, "near").await;
        let url = delayed_proxy(&server, &mut relaying).await;
        let far = Worker::launch_at(&url, settings("far"));
        far.reach(Mode::Shared).await;
        let end = Instant::now() + TIME;
        let (near, far) = tokio::join!(tokens(&near, rate, end), tokens(&far, rate, end));
        println!("{rate}: {near} near, {far} far");
        assert!(far * 3 > near, "{rate}: {near} near, {far} far");
    }
}

/// A token comes every two seconds. None is lost because a worker that has left had the turn.
#[tokio::test]
async fn a_leaving_worker_delays_others_briefly() {
    let server = RedisServer::start();
    let stays = Worker::join(&server, "stays").await;
    let leaves = Worker::join(&server, "leaves").await;
    stays.reach(Mode::Shared).await;
    let there = path("small");
    let limits = limits("30/m", 10);
    let began = Instant::now();
    for _ in 0..2 {
        stays.token(&there, &limits).await;
        let waiting = leaves.token(&there, &limits);
        assert!(timeout(ROUND_TRIP * 50, waiting).await.is_err());
    }
    stays.token(&there, &limits).await;
    let took = began.elapsed();
    assert!(took < Duration::from_millis(5200), "{took:?}");
}
