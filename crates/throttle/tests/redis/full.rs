//! Workers still share limits through a full Redis, because the keys need little memory.

use throttle::Mode;
use tokio::time::Instant;

use crate::server::RedisServer;
use crate::worker::{SLOT_TTL, Worker, limits, path, urgent};

#[tokio::test]
async fn limits_are_shared_through_a_full_redis() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let () = server.run("CONFIG SET maxmemory 1").await;
    let two = Worker::join(&server, "two").await;
    let there = path("big");
    let limits = limits("20/s", 4).with_burst(4);
    let start = Instant::now();
    let mut modes = two.watch_mode();
    modes.mark_unchanged();
    let _slot = one.open(&there, &limits).await.unwrap();
    let mut tokens = 0.0;
    while start.elapsed() < SLOT_TTL {
        two.throttle().token(&there, &limits, &urgent()).await;
        tokens += 1.0;
    }
    let most = 4.0 + 20.0 * start.elapsed().as_secs_f64();
    assert!(tokens <= most, "{tokens} of {most}");
    assert_eq!((one.mode(), two.mode()), (Mode::Shared, Mode::Shared));
    assert!(!modes.has_changed().unwrap(), "the mode changed");
}
