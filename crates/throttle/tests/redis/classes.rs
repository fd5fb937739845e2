//! Transactional mail gets tokens before bulk, within a worker and among workers. This wastes no
//! tokens.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fair_queue::Flow;
use throttle::{Limits, Mode, Settings, Waiter};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::server::RedisServer;
use crate::worker::{Worker, bulk, limits, path, settings, urgent};

/// What scheduling on a busy machine may add.
const SLACK: Duration = Duration::from_millis(250);
/// The timeout for expected events.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts `sessions` tasks that take tokens for `waiter` and count them, until the result is
/// dropped.
#[allow(clippy::disallowed_methods, reason = "a test runs its own tasks")]
fn load(
    worker: &Worker,
    sessions: usize,
    waiter: &Arc<dyn Waiter>,
    limits: Limits,
    count: &Arc<Mutex<usize>>,
) -> JoinSet<()> {
    let mut running = JoinSet::new();
    for _ in 0..sessions {
        let throttle = worker.throttle().clone();
        let waiter = Arc::clone(waiter);
        let count = Arc::clone(count);
        running.spawn(async move {
            loop {
                throttle.token(&path("big"), &limits, &waiter).await;
                *count.lock().unwrap() += 1;
            }
        });
    }
    running
}

fn taken(count: &Mutex<usize>) -> usize {
    *count.lock().unwrap()
}

/// Waits until the load has emptied a bucket of one token.
async fn emptied(count: &Mutex<usize>) {
    let end = Instant::now() + TIMEOUT;
    while taken(count) < 2 {
        assert!(Instant::now() < end, "the load takes nothing");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// How long each of `count` tokens for transactional mail took, with a pause of `gap` before each.
async fn waits(worker: &Worker, limits: Limits, count: usize, gap: Duration) -> Vec<Duration> {
    let there = path("big");
    let waiter = urgent();
    let mut waits = Vec::new();
    for _ in 0..count {
        tokio::time::sleep(gap).await;
        let asked = Instant::now();
        worker.throttle().token(&there, &limits, &waiter).await;
        waits.push(asked.elapsed());
    }
    waits
}

#[tokio::test]
async fn within_a_worker_urgent_mail_has_the_next_token() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("10/s", 100).with_burst(1);
    let count = Arc::default();
    let _running = load(&worker, 20, &bulk(), limits, &count);
    emptied(&count).await;
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let before = taken(&count);
        worker.throttle().token(&path("big"), &limits, &urgent()).await;
        // One bulk waiter may have been asking Redis already.
        assert!(taken(&count) - before <= 1, "{} bulk tokens came first", taken(&count) - before);
    }
    assert!(taken(&count) > 3, "bulk goes on");
}

#[tokio::test]
async fn a_waiter_may_become_urgent() {
    struct BecomesUrgent(Instant);
    impl Waiter for BecomesUrgent {
        fn next_class(&self) -> Option<model::Class> {
            if self.0.elapsed() < Duration::from_millis(250) {
                Some(model::Class::Bulk)
            } else {
                Some(model::Class::Transactional)
            }
        }
    }
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("10/s", 100).with_burst(1);
    let count = Arc::default();
    let _running = load(&worker, 20, &bulk(), limits, &count);
    emptied(&count).await;
    let turns: Arc<dyn Waiter> = Arc::new(BecomesUrgent(Instant::now()));
    let before = taken(&count);
    worker.throttle().token(&path("big"), &limits, &turns).await;
    // As bulk, it would wait for all 20 others. At most three tokens come in 250 ms.
    assert!(taken(&count) - before <= 5, "{} bulk tokens came first", taken(&count) - before);
}

#[tokio::test]
async fn urgent_connections_have_tokens_first() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let limits = limits("10/s", 100).with_burst(1);
    let there = path("big");
    let order = Mutex::new(Vec::new());
    worker.token(&there, &limits).await;
    let open = |name: &'static str, waiter: Arc<dyn Waiter>| {
        let worker = &worker;
        let there = &there;
        let order = &order;
        async move {
            let slot = worker.slot(there, &limits, &waiter).await.unwrap();
            order.lock().unwrap().push(name);
            slot
        }
    };
    let held = tokio::join!(open("bulk", bulk()), open("bulk", bulk()), open("urgent", urgent()));
    drop(held);
    assert_eq!(order.into_inner().unwrap(), ["urgent", "bulk", "bulk"]);
}

#[tokio::test]
async fn a_refused_connection_returns_its_token() {
    let server = RedisServer::start();
    let lease = Duration::from_secs(1);
    let worker = Worker::launch(&server, Settings { lease, ..settings("one") });
    worker.reach(Mode::Shared).await;
    // A lease has ten tokens. The next lease needs at least five in the bucket.
    let limits = limits("10/s", 1).with_burst(20);
    let there = path("big");
    while worker.take(&there, &limits).await.is_ok() {}
    tokio::time::sleep(lease + SLACK).await;
    assert!(worker.take(&there, &limits).await.is_ok());
    let before: String = server.run("GET {test}:rate:big|mta-1").await;
    let slot = worker.open(&there, &limits).await.unwrap();
    let refused = worker.open(&there, &limits).await;
    assert!(refused.is_err(), "there is one connection");
    for _ in 0..8 {
        assert!(worker.take(&there, &limits).await.is_ok());
    }
    assert!(worker.take(&there, &limits).await.is_err());
    let after: String = server.run("GET {test}:rate:big|mta-1").await;
    assert_eq!(before, after, "nothing was taken from the bucket");
    drop(slot);
}

#[tokio::test]
async fn urgent_mail_of_any_worker_has_the_next_token() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let limits = limits("4/s", 100).with_burst(1);
    let count = Arc::default();
    let _running = load(&one, 5, &bulk(), limits, &count);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let there = path("big");
    let urgent = urgent();
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(400)).await;
        let asked = Instant::now();
        let before = taken(&count);
        while let Err(wait) = two.throttle().take(&there, &limits, &urgent).await {
            tokio::time::sleep(wait.retry_after + Duration::from_millis(80)).await;
            assert!(asked.elapsed() < TIMEOUT, "it never comes");
        }
        assert!(taken(&count) - before <= 2, "{} bulk tokens came first", taken(&count) - before);
    }
    assert!(taken(&count) > 3, "bulk goes on");
}

#[tokio::test]
async fn urgent_mail_is_announced_after_refused_bulk() {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let limits = limits("1/h", 1);
    while worker.take(&there, &limits).await.is_ok() {}
    assert_eq!(server.run::<u32>("EXISTS {test}:rate:big|mta-1|urgent").await, 0);
    let refused = worker.throttle().take(&there, &limits, &urgent()).await;
    assert!(refused.is_err(), "the bucket is empty");
    assert_eq!(server.run::<u32>("EXISTS {test}:rate:big|mta-1|urgent").await, 1);
}

/// Takes as many tokens as possible, and returns their number. Delays each retry by `late`.
async fn greedy(worker: &Worker, waiter: Arc<dyn Waiter>, limits: Limits, late: Duration) -> usize {
    let there = path("big");
    let end = Instant::now() + Duration::from_secs(5);
    let mut taken = 0;
    while Instant::now() < end {
        match worker.throttle().take(&there, &limits, &waiter).await {
            Ok(()) => taken += 1,
            Err(wait) => tokio::time::sleep(wait.retry_after + late).await,
        }
    }
    taken
}

#[tokio::test]
async fn bulk_gets_tokens_even_if_it_always_asks_late() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let limits = limits("10/s", 100).with_burst(4);
    while one.take(&path("big"), &limits).await.is_ok() {}
    let (bulk, urgent) = tokio::join!(
        greedy(&one, bulk(), limits, Duration::from_millis(50)),
        greedy(&two, urgent(), limits, Duration::ZERO),
    );
    println!("{bulk} for bulk, {urgent} for urgent mail");
    assert!((4..10).contains(&bulk), "bulk has {bulk}, urgent mail {urgent}");
    assert!(bulk + urgent > 40, "{} of 50 were used", bulk + urgent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_has_one_token_in_nine_among_workers() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let limits = limits("100/s", 100).with_burst(20);
    let many = Arc::default();
    let much = Arc::default();
    let _bulk = load(&one, 5, &bulk(), limits, &many);
    let _urgent = load(&two, 5, &urgent(), limits, &much);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let bulk_before = taken(&many);
    let urgent_before = taken(&much);
    tokio::time::sleep(Duration::from_secs(4)).await;
    let bulk = taken(&many) - bulk_before;
    let urgent = taken(&much) - urgent_before;
    println!("{bulk} for bulk, {urgent} for urgent mail");
    assert!(bulk * 20 > urgent, "bulk has {bulk}, urgent mail {urgent}");
    assert!(bulk * 5 < urgent, "bulk has {bulk}, urgent mail {urgent}");
    assert!(bulk + urgent > 340, "{} of 400 were used", bulk + urgent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_uses_the_rate_that_urgent_mail_leaves() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    // Without a burst, every late request loses some of the rate, more so on a busy machine.
    for (rate, burst, at_least) in [(50, 50, 0.85), (10, 1, 0.65)] {
        server.run::<()>("FLUSHDB").await;
        let limits = limits(&format!("{rate}/s"), 100).with_burst(burst);
        let count = Arc::default();
        let running = load(&one, 5, &bulk(), limits, &count);
        // After a wipe the bucket is empty, and workers use local shares for one slot TTL.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let before = taken(&count);
        let began = Instant::now();
        let gap = Duration::from_secs(3) / rate;
        let urgent = waits(&two, limits, rate as usize, gap).await;
        let took = began.elapsed().as_secs_f64();
        let used = (taken(&count) - before + urgent.len()) as f64;
        println!("{used} in {took:.1} s at {rate}/s");
        assert!(used > at_least * took * f64::from(rate), "{used} in {took} s");
        drop(running);
    }
}

#[tokio::test]
async fn bulk_does_not_wait_for_a_dead_worker() {
    let server = RedisServer::start();
    let one = Worker::join(&server, "one").await;
    let two = Worker::join(&server, "two").await;
    let there = path("big");
    let limits = limits("2/s", 100).with_burst(1);
    one.token(&there, &limits).await;
    let refused = two.throttle().take(&there, &limits, &urgent()).await;
    assert!(refused.is_err(), "the token is gone");
    two.leave().await;
    let waiting = one.token(&there, &limits);
    let looking = async {
        tokio::time::sleep(Duration::from_millis(600)).await;
        let keys: Vec<String> = server.run("KEYS *").await;
        for note in ["urgent", "yielded"] {
            let key = format!("{{test}}:rate:big|mta-1|{note}");
            assert!(keys.contains(&key), "{keys:?}");
        }
        for key in keys {
            let left = server.run::<i64>(&format!("PTTL {key}")).await;
            assert!(left > 0, "{key} stays for ever");
        }
    };
    let both = async { tokio::join!(waiting, looking) };
    tokio::time::timeout(TIMEOUT, both).await.expect("bulk still waits for the dead worker");
}

#[tokio::test]
async fn tenants_get_equal_shares_whichever_workers_have_their_mail() {
    struct OfTenant(&'static str);
    impl Waiter for OfTenant {
        fn next_class(&self) -> Option<model::Class> {
            Some(model::Class::Bulk)
        }

        fn flow(&self) -> Flow {
            Flow { tenant: self.0.parse().ok(), ..Flow::of_class(model::Class::Bulk) }
        }
    }
    let server = RedisServer::start();
    let mut workers = Vec::new();
    for name in ["one", "two", "three"] {
        workers.push(Worker::join(&server, name).await);
    }
    let limits = limits("100/s", 100).with_burst(10);
    let [acme, club] = ["acme", "club"].map(|name| Arc::new(OfTenant(name)) as Arc<dyn Waiter>);
    let of_acme = Arc::default();
    let of_club = Arc::default();
    let _everywhere = Vec::from_iter(workers.iter().map(|it| load(it, 5, &acme, limits, &of_acme)));
    let _in_one = load(&workers[0], 5, &club, limits, &of_club);
    let end = Instant::now() + 3 * TIMEOUT;
    while taken(&of_acme) < 150 {
        assert!(Instant::now() < end, "acme has only {} tokens", taken(&of_acme));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // With equal shares for the workers, club would get 30.
    assert!((100..225).contains(&taken(&of_club)), "{} to 150", taken(&of_club));
}
