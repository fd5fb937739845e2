//! Mail leaves only from the sources of its pool, by their weights, and within the limits of each source. A pool at
//! its limit delays no other pool. The simulator's ledger has the address that each message came from.

use std::collections::BTreeMap;
use std::time::Duration;

use api::v1::SubmitRequest;
use mailsim::ledger::Entry;
use model::{Clock as _, SystemClock, Timestamp};
use tests::{
    PATIENCE, Setup, bulk, deliver_all, eventually, letter, limited, patience, provider, sized,
    submit_all,
};

use crate::PROGRAM;

/// The limits of each source: connections to each provider, and messages a second to one of them.
const CONNECTIONS: u32 = 6;
const RATE: u32 = 20;

#[tokio::test]
async fn three_workers_keep_to_pools_weights_and_limits() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().configured(|config| {
        config.mailsim.providers = vec![provider("gmail"), provider("yahoo")];
        config.delivery.providers = vec![limited("yahoo", RATE)];
        // While all sources are at their starting rate, they send equal shares whatever their weights.
        config.delivery.limits.learning = false;
        config.delivery.limits.connections = CONNECTIONS;
        config.delivery.limits.messages_per_connection = sized(4, 100);
        config.nats.spread_domains = vec!["gmail.example".into()];
    });
    let mut cluster = setup.start_with(0).await?;
    for n in 1..=6 {
        cluster
            .administer(&format!(
                "source set s{n} --address 127.0.9.{n} --ehlo-name s{n}.acme.example"
            ))
            .await?;
    }
    cluster.administer("pool set default s1 s2 s3").await?;
    cluster.administer("pool set campaigns s4=3 s5=2 s6=1").await?;
    cluster.administer("pool add-rule campaigns --class bulk").await?;
    let workers = ["worker-1", "worker-2", "worker-3"];
    let begun = SystemClock.now();
    workers.iter().try_for_each(|worker| cluster.stack()?.start_worker(worker))?;
    cluster.shared_out(&workers, PATIENCE).await?;

    let count = sized(1200, 20_000);
    let mail = (0..count).map(|n| {
        let domain = if n % 10 < 2 { "yahoo" } else { "gmail" };
        match n % 2 {
            0 => letter(&format!("receipt{n}@{domain}.example")),
            _ => bulk(&format!("campaign{n}@{domain}.example")),
        }
    });
    deliver_all(&cluster.api(0)?, mail.collect(), patience(Duration::from_secs(400))).await?;

    let ledger = cluster.ledger()?;
    assert!(ledger.len() >= count, "{}", ledger.len());
    for (n, expected) in (1..).zip([33.3, 33.3, 33.3, 50.0, 33.3, 16.7]) {
        let address = format!("127.0.9.{n}");
        let kind = if n <= 3 { "receipt" } else { "campaign" };
        let own: Vec<&Entry> =
            ledger.iter().filter(|entry| entry.client.to_string() == address).collect();
        let ehlo_name = format!("s{n}.acme.example");
        let is_wrong =
            |entry: &&&Entry| !entry.recipient.starts_with(kind) || entry.ehlo_name != ehlo_name;
        assert_eq!(own.iter().find(is_wrong), None);
        let (gmail, yahoo): (Vec<&Entry>, _) =
            own.into_iter().partition(|entry| entry.provider == "gmail");
        let share = gmail.len() as f64 * 100.0 / (count as f64 * 0.4);
        let open = most_at_once(&gmail).max(most_at_once(&yahoo));
        println!(
            "s{n}: {share:.1} % for {expected} %, {open} connections, {} to yahoo",
            yahoo.len()
        );
        assert!((share - expected).abs() <= 10.0, "s{n}: {share} %");
        assert!(open <= CONNECTIONS as usize, "s{n}: {open} connections");
        for (sent, entry) in (1..).zip(yahoo) {
            let allowed = f64::from(RATE) * (1.0 + entry.time.duration_since(begun).as_secs_f64());
            assert!(f64::from(sent) <= allowed, "s{n}: {sent} by {}", entry.time);
        }
    }
    assert_eq!(ledger.iter().find(|entry| !entry.ehlo_name.ends_with(".acme.example")), None);
    cluster.finish().await
}

/// The most sessions that were between their first and their last message at one time.
fn most_at_once(entries: &[&Entry]) -> usize {
    let mut sessions: BTreeMap<&str, (Timestamp, Timestamp)> = BTreeMap::new();
    for entry in entries {
        sessions.entry(&entry.session).or_insert((entry.time, entry.time)).1 = entry.time;
    }
    let open_at =
        |at| sessions.values().filter(|(first, last)| (*first..=*last).contains(&at)).count();
    sessions.values().map(|(first, _)| open_at(*first)).max().unwrap_or_default()
}

/// Both pools have bulk mail in one lane, and the first needs five minutes for the messages ahead of the second's.
#[tokio::test]
async fn a_pool_at_its_limit_delays_no_other_at_the_same_provider() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().configured(|config| {
        config.delivery.providers = vec![limited("gmail", 1)];
        config.delivery.window = 400;
        config.nats.spread_domains = vec!["gmail.example".into()];
    });
    let setup = setup.allowing("source does not work, skipping it");
    let cluster = setup.start_with(1).await?;
    cluster.administer("source set other --address 127.0.9.1").await?;
    cluster.administer("pool set other other --allow-tenant acme").await?;
    let api = cluster.api(0)?;
    let backlog = (0..300).map(|n| bulk(&format!("backlog{n}@gmail.example")));
    submit_all(&api, backlog, |_| ()).await?;
    let pool = "other".to_owned();
    api.submit(SubmitRequest { pool, ..bulk("ann@gmail.example") }).await?;
    let ahead = eventually("the other pool's message arrives", PATIENCE, async || {
        let ledger = cluster.ledger()?;
        Ok(ledger.iter().position(|entry| entry.client.to_string() == "127.0.9.1"))
    });
    assert!(ahead.await? < 200);

    // `why` names what holds back a message's own pool, although more mail waits in the other.
    cluster.administer("source set other --address 192.0.2.1").await?;
    eventually("why names the source", PATIENCE, async || {
        let request = SubmitRequest { pool: "other".to_owned(), ..bulk("bob@gmail.example") };
        let id = api.submit(request).await?.message_id;
        let why = cluster.verbs()?.run(&["why", &id]).await?.out;
        Ok(why.contains("Those of its pool are down").then_some(()))
    })
    .await?;
    cluster.finish().await
}
