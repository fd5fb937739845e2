//! Half a million messages pass through three nats-servers, two ingests and two workers, while processes are killed and
//! frozen, the network between the servers fails, and a server's disk is lost or damaged. None is lost and few arrive twice.
//! The log, the statistics, a webhook and the suppression list equal the ledger.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::{JobState, SearchRequest, StatisticsRequest, SubmitRequest};
use mailsim::ledger::Outcome;
use model::{Clock as _, SystemClock, Timestamp};
use postrider::local::Service;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use tests::{
    Api, Books, Cluster, Hook, PATIENCE, Receiver, Relay, Routes, eventually, keyed, letter_of,
    moments, number, sized, standstill, submit_stubbornly,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{PROVIDERS, count, setup, timeout};
use crate::faults::a_killed_node_loses_nothing::leader;
use crate::message_log::{caught_up, search, total};
use crate::support::drained::drained;
use crate::support::servers::{self, Damage};
use crate::support::under_fire::read_stubbornly;
use crate::webhooks::start_events;

/// One in this many messages bounces, and one has a body that is stored apart.
const EVERY: usize = 200;
const LARGE: usize = 300 << 10;
const SUBJECT: &str = "Your receipt";
const NODES: usize = 3;
/// Longer than a job lease lasts, and than the nats-servers need to elect a leader.
const OUTAGE: Duration = Duration::from_secs(12);
/// What ingest logs at the end of a scrub.
const SOUND: &str = "all replicas have the same messages";
const DAMAGED: &str = "a nats-server has lost stored messages";

#[derive(Debug, Clone, Copy)]
enum Fault {
    KilledIngest,
    KilledWorker,
    KilledServer,
    /// All packets between a nats-server and the other two are dropped. Its clients still reach it.
    IsolatedServer,
    /// Two nats-servers cannot connect to each other, but both reach the third.
    PartialPartition,
    /// Packets between the nats-servers are dropped in bursts.
    PacketLoss,
    FrozenWorker,
    /// A nats-server, an ingest and a worker stand still together. To the others, their machine is cut off.
    FrozenMachine,
    /// A nats-server returns with an empty disk.
    EmptyServer,
    /// A nats-server returns with the disk that it had some seconds earlier.
    OldServer,
    /// A nats-server returns with damaged files, and is replaced when a problem names it.
    DamagedServer(Damage),
    /// No fault: a nats-server restarts cleanly, and the scrub that follows must find nothing.
    Control,
}

/// The small form has only the first three.
const FAULTS: [Fault; 12] = [
    Fault::KilledIngest,
    Fault::KilledWorker,
    Fault::KilledServer,
    Fault::IsolatedServer,
    Fault::PartialPartition,
    Fault::PacketLoss,
    Fault::FrozenWorker,
    Fault::FrozenMachine,
    Fault::EmptyServer,
    Fault::OldServer,
    Fault::DamagedServer(Damage::FlippedBit),
    Fault::DamagedServer(Damage::Truncated),
];

/// The recipients that got their mail, and those that were refused.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcomes {
    delivered: BTreeSet<String>,
    bounced: BTreeSet<String>,
}

// The relays need threads of their own, because the test blocks its thread while it reads the ledger.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_equal_the_ledger_under_fire() -> anyhow::Result<()> {
    let routes = Routes::start(NODES).await?;
    let setup = setup().on_three_nodes().routed_through(&routes).with_postgres();
    let mut cluster = setup.start_with(2).await?;
    let apis = [cluster.api(0)?, cluster.another_ingest().await?.with_key(cluster.key(0)?)?];
    let receiver = Receiver::start().await?;
    cluster.administer(&format!("webhook add shop {} --tenant acme", receiver.url("shop"))).await?;
    start_events(&mut cluster, "events").await?;

    let count = count(800, 500_000);
    let mut books = Books::default();
    let mut posted = Outcomes::default();
    let sending = submit_under_fire(&mut cluster, &routes, &apis, count, &mut books);
    let (outages, ()) = tokio::try_join!(sending, receive(&receiver, count, &mut posted))?;
    read_stubbornly(&mut books, count, &apis[1]).await?;
    drained(cluster.nats_url()?).await?;

    let ledger = cluster.ledger()?;
    let mut truth = Outcomes::default();
    for entry in &ledger {
        match entry.outcome {
            Outcome::Accepted => drop(truth.delivered.insert(entry.recipient.clone())),
            Outcome::Rejected => drop(truth.bounced.insert(entry.recipient.clone())),
            _ => {}
        }
    }
    let reconciled = books.reconcile(ledger);
    println!("{:?}, {} twice", reconciled.endings, reconciled.duplicates.len());
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert_eq!(truth.delivered.len() + truth.bounced.len(), count);
    // A small run is too short for a share. Each duplicate must follow the death or the freeze of a worker.
    let unexplained =
        Vec::from_iter(reconciled.duplicates.iter().filter(|it| !it.follows_outages(&outages)));
    ensure!(
        sized(unexplained.is_empty(), reconciled.duplicates.len() * 1000 <= count),
        "too many arrived twice; {outages:?} do not explain {unexplained:#?}"
    );
    ensure!(posted == truth, "the webhook differs from the ledger");
    compare_the_log(&apis[1], &truth).await?;
    compare_the_suppressions(&cluster, &truth).await?;
    cluster.finish().await
}

/// Causes the faults in a random order, and then the control. `POSTRIDER_SOAK_FAULTS` changes their number. Each strikes at a
/// random moment of its own part of the messages, so that none meets an idle cluster. Returns when workers were dead or frozen.
async fn submit_under_fire(
    cluster: &mut Cluster,
    routes: &Routes,
    apis: &[Api; 2],
    count: usize,
    books: &mut Books,
) -> anyhow::Result<Vec<Range<Timestamp>>> {
    let drawn: usize = number("POSTRIDER_SOAK_FAULTS").unwrap_or(sized(3, 24));
    let parts = drawn + 1;
    let moments = moments(parts, count);
    // The moments follow from the seed, and so does every other choice.
    let mut random = StdRng::seed_from_u64(moments.iter().sum::<usize>() as u64);
    let mut faults: Vec<Fault> = FAULTS.into_iter().cycle().take(drawn).collect();
    faults.shuffle(&mut random);
    faults.push(Fault::Control);

    let (answered, mut progress) = watch::channel(0_usize);
    let mut true_reports = 0;
    let mut outages = Vec::new();
    for (part, (moment, fault)) in moments.into_iter().zip(faults).enumerate() {
        let striking = async {
            progress.wait_for(|answered| *answered >= moment).await?;
            println!("{fault:?} after {moment}, at {}", SystemClock.now());
            strike(cluster, routes, fault, &mut random, &mut outages).await
        };
        let numbers = part * count / parts..(part + 1) * count / parts;
        tokio::try_join!(submit(apis, numbers, books, &answered), striking)?;
        let reports = times_logged(cluster, DAMAGED)?;
        if matches!(fault, Fault::DamagedServer(_)) {
            true_reports = reports;
        }
        ensure!(reports == true_reports, "a sound server was reported as damaged");
    }
    Ok(outages)
}

/// Submits half of the messages with these `numbers` to each ingest.
async fn submit(
    apis: &[Api; 2],
    numbers: Range<usize>,
    books: &mut Books,
    answered: &watch::Sender<usize>,
) -> anyhow::Result<()> {
    let books = parking_lot::Mutex::new(books);
    let half = |first: usize| {
        submit_stubbornly(
            &apis[first],
            numbers.clone().skip(first).step_by(2).map(message),
            |answer| {
                books.lock().accepted(answer.response);
                answered.send_modify(|count| *count += 1);
            },
        )
    };
    tokio::try_join!(half(0), half(1)).map(drop)
}

fn message(number: usize) -> SubmitRequest {
    let name = if number % EVERY == 7 { "bounce+" } else { "customer" };
    let to = format!("{name}{number}@p{}.example", number % PROVIDERS);
    match number % EVERY {
        8 => SubmitRequest { idempotency_key: to.clone(), ..letter_of(LARGE, &to) },
        _ => keyed(&to, &to),
    }
}

/// Causes `fault`, and ends it. A fault of a nats-server hits the leader of a busy stream.
async fn strike(
    cluster: &mut Cluster,
    routes: &Routes,
    fault: Fault,
    random: &mut StdRng,
    outages: &mut Vec<Range<Timestamp>>,
) -> anyhow::Result<()> {
    let victim = leader(cluster).await?;
    match fault {
        Fault::KilledIngest => {
            cluster.kill("ingest").await?;
            cluster.stack()?.start_ingest().await?;
        }
        Fault::KilledWorker => {
            outages.push(SystemClock.now()..Timestamp::MAX);
            cluster.kill("worker-1").await?;
            cluster.start_service(&Service::new("worker-1", "delivery"))?;
        }
        Fault::KilledServer => cluster.stack()?.nats_mut()[victim].kill_and_restart().await?,
        Fault::IsolatedServer => {
            (0..NODES).flat_map(|other| routes.between(victim, other)).for_each(Relay::stall);
            sleep(standstill(OUTAGE)).await;
            routes.restore();
        }
        Fault::PartialPartition => {
            let other = (victim + random.random_range(1..NODES)) % NODES;
            routes.between(victim, other).for_each(Relay::cut);
            sleep(standstill(OUTAGE)).await;
            routes.restore();
        }
        Fault::PacketLoss => drop_packets(routes, StdRng::seed_from_u64(random.random())).await,
        Fault::FrozenWorker => outages.push(freeze(cluster, &["worker-2"], None).await?),
        Fault::FrozenMachine => {
            outages.push(freeze(cluster, &["ingest-2", "worker-2"], Some(victim)).await?);
        }
        Fault::EmptyServer => servers::replace(cluster, victim).await?,
        Fault::OldServer => servers::roll_back(cluster, victim).await?,
        Fault::DamagedServer(how) => {
            servers::damage(cluster, victim, how).await?;
            let name = cluster.stack()?.nats()[victim].name();
            assert_eq!(servers::found_damaged(cluster).await?, [name]);
            servers::replace(cluster, victim).await?;
        }
        Fault::Control => restart_and_scrub(cluster, victim).await?,
    }
    // Three servers survive one fault at a time.
    for server in 0..NODES {
        servers::healthy(cluster, server).await?;
    }
    Ok(())
}

/// Stalls one route after another, each for as long as TCP needs to retransmit a packet that is lost up to four times.
async fn drop_packets(routes: &Routes, mut random: StdRng) {
    let end = Instant::now() + standstill(OUTAGE);
    while Instant::now() < end {
        let server = random.random_range(0..NODES);
        routes.between(server, (server + 1) % NODES).for_each(Relay::stall);
        sleep(Duration::from_millis(random.random_range(200..=3000))).await;
        routes.restore();
    }
}

/// Restarts a nats-server cleanly, and waits for the result of a scrub.
async fn restart_and_scrub(cluster: &mut Cluster, server: usize) -> anyhow::Result<()> {
    cluster.stack()?.nats_mut()[server].stop_gracefully().await?;
    let before = scrubs(cluster)?;
    cluster.stack()?.nats_mut()[server].start_again().await?;
    eventually("a scrub has ended", timeout(), async || {
        Ok((scrubs(cluster)? > before).then_some(()))
    })
    .await
}

fn scrubs(cluster: &Cluster) -> anyhow::Result<usize> {
    Ok(times_logged(cluster, SOUND)? + times_logged(cluster, DAMAGED)?)
}

fn times_logged(cluster: &Cluster, message: &str) -> anyhow::Result<usize> {
    let logs = cluster.log("ingest")? + &cluster.log("ingest-2")?;
    Ok(logs.matches(message).count())
}

/// Stops `services` and a nats-server for an [`OUTAGE`], and returns when that was.
async fn freeze(
    cluster: &mut Cluster,
    services: &[&str],
    server: Option<usize>,
) -> anyhow::Result<Range<Timestamp>> {
    let stack = &*cluster.stack()?;
    let services = services.iter().map(|name| stack.service(name));
    let server = server.map(|number| Ok(stack.nats()[number].child()));
    let processes: Vec<_> = services.chain(server).collect::<anyhow::Result<_>>()?;
    processes.iter().try_for_each(|process| process.signal(Signal::STOP))?;
    let began = SystemClock.now();
    sleep(standstill(OUTAGE)).await;
    let outage = began..SystemClock.now();
    processes.iter().try_for_each(|process| process.signal(Signal::CONT))?;
    Ok(outage)
}

/// Takes the webhook's requests until they have an outcome for `count` recipients.
async fn receive(receiver: &Receiver, count: usize, posted: &mut Outcomes) -> anyhow::Result<()> {
    // This wait includes the submission and its faults.
    eventually("the webhook has every outcome", 2 * timeout(), async || {
        for object in receiver.take("shop").iter().flat_map(Hook::objects) {
            let recipient = object["data"]["recipient"].as_str().unwrap_or_default().to_owned();
            match object["type"].as_str().unwrap_or_default() {
                kind if kind.ends_with("delivered") => drop(posted.delivered.insert(recipient)),
                kind if kind.ends_with("bounced") => drop(posted.bounced.insert(recipient)),
                _ => {}
            }
        }
        Ok((posted.delivered.len() + posted.bounced.len() >= count).then_some(()))
    })
    .await
}

async fn compare_the_log(api: &Api, truth: &Outcomes) -> anyhow::Result<()> {
    caught_up(api).await?;
    let mut logged = Outcomes::default();
    for entry in search(api, SearchRequest { page_size: 1000, ..SearchRequest::default() }).await? {
        let subject = entry.message.as_ref().map(|message| message.subject.as_str());
        ensure!(subject == Some(SUBJECT), "a row lacks its subject: {entry:?}");
        let is_new = match entry.state() {
            JobState::Delivered => logged.delivered.insert(entry.recipient.clone()),
            JobState::Bounced => logged.bounced.insert(entry.recipient.clone()),
            _ => false,
        };
        ensure!(is_new, "an unexpected row: {entry:?}");
    }
    ensure!(logged == *truth, "the log differs from the ledger");
    let counts = total(api, StatisticsRequest::default()).await?;
    let delivered = truth.delivered.len() as u64;
    let bounced = truth.bounced.len() as u64;
    assert_eq!(
        (counts.accepted, counts.delivered, counts.bounced),
        (delivered + bounced, delivered, bounced)
    );
    Ok(())
}

async fn compare_the_suppressions(cluster: &Cluster, truth: &Outcomes) -> anyhow::Result<()> {
    let mut listed = BTreeSet::new();
    let compared = eventually("the suppression list equals the ledger", PATIENCE, async || {
        let list = cluster.verbs()?.run(&["suppression", "export"]).await?.out;
        let addresses =
            list.lines().filter_map(|line| line.split('"').find(|field| field.contains('@')));
        listed = addresses.map(str::to_owned).collect();
        Ok((listed == truth.bounced).then_some(()))
    })
    .await;
    compared.with_context(|| format!("{} of {} are listed", listed.len(), truth.bounced.len()))
}
