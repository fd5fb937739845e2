//! Hostile clients attack ingest by gRPC, HTTP and SMTP, with and without an API key. Ingest stays within
//! its memory limit, and answers other tenants in time.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use ingest::config::{ListenerTls, RawNetwork};
use tests::{Api, Assault, Cluster, Setup, letter, meter, number, sized};
use tokio::time::Instant;

use crate::PROGRAM;

/// How many seconds the attack takes: `POSTRIDER_TEST_ASSAULT` makes it longer.
const SHORT: u64 = 10;
/// Connections for each kind of attack, of which there are some fourteen.
const CONNECTIONS: usize = 3;
/// `ingest.memory`, in MiB.
const MEMORY: f64 = 512.0;
/// Seconds that the attack may cost others: on a busy machine, and in `make proof`.
const DELAY: [f64; 2] = [5.0, 0.25];
/// Between one call and the next.
const PAUSE: Duration = Duration::from_millis(10);

#[tokio::test]
async fn no_client_exhausts_memory() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").saying_anything();
    // The attack's load on the machine affects both clusters.
    let (attacked, control) = setup.start_pair(0).await?;
    let time = Duration::from_secs(number("POSTRIDER_TEST_ASSAULT").unwrap_or(SHORT));
    let assault = Assault::begin(&attacked.url()?, attacked.key(0)?, CONNECTIONS)?;
    let other = attacked.api(1)?;
    let undisturbed = control.api(1)?;
    let (waited, usual) = tokio::try_join!(latency(&other, time), latency(&undisturbed, time))?;
    drop(assault);
    let peak = peak(&attacked)?;
    println!("p95 {waited:.3} s under attack, {usual:.3} s beside it; ingest took {peak:.0} MiB");
    ensure!(peak < MEMORY, "ingest took {peak:.0} MiB");
    ensure!(
        waited < usual + sized(DELAY[0], DELAY[1]),
        "others waited {waited:.3} s, and {usual:.3} s where nobody attacks"
    );
    attacked.finish().await?;
    control.finish().await
}

/// Latency is not measured here: these requests cost the server work, and a debug build is slow.
#[tokio::test]
async fn long_lists_and_smtp_do_not_exhaust_memory() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .tenant("globex")
        .saying_anything()
        .taking_smtp(&[ListenerTls::None])
        .configured(|config| {
            config
                .ingest
                .smtp
                .networks
                .push(RawNetwork { network: "127.0.0.1".into(), tenant: "acme".into() });
        });
    let cluster = setup.start_with(0).await?;
    let time = Duration::from_secs(number("POSTRIDER_TEST_ASSAULT").unwrap_or(SHORT));
    let url = cluster.url()?;
    let key = cluster.key(0)?;
    let smtp = cluster.smtp_by(ListenerTls::None)?;
    let assault = Assault::begin_with_lists(&url, key, CONNECTIONS, smtp)?;
    let waited = latency(&cluster.api(1)?, time).await?;
    drop(assault);
    let peak = peak(&cluster)?;
    println!("p95 {waited:.3} s under attack; ingest took {peak:.0} MiB");
    ensure!(peak < MEMORY, "ingest took {peak:.0} MiB");
    cluster.finish().await
}

/// Latency is not measured here either.
#[tokio::test]
async fn http_clients_do_not_exhaust_memory() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").saying_anything();
    let cluster = setup.start_with(0).await?;
    let time = Duration::from_secs(number("POSTRIDER_TEST_ASSAULT").unwrap_or(SHORT));
    let other = cluster.api(1)?;
    // Until its first call, a connection is one of the many without a key, and can be evicted.
    other.submit(letter("ann@gmail.example")).await?;
    let assault = Assault::begin_by_http(&cluster.url()?, cluster.key(0)?)?;
    let waited = latency(&other, time).await?;
    drop(assault);
    let peak = peak(&cluster)?;
    println!("p95 {waited:.3} s under attack; ingest took {peak:.0} MiB");
    ensure!(peak < MEMORY, "ingest took {peak:.0} MiB");
    cluster.finish().await
}

/// The p95 latency of small calls, in seconds.
async fn latency(api: &Api, time: Duration) -> anyhow::Result<f64> {
    let began = Instant::now();
    let mut took = Vec::new();
    while began.elapsed() < time {
        let asked = Instant::now();
        api.submit(letter("ann@gmail.example")).await?;
        took.push(asked.elapsed().as_secs_f64());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(meter::quantile(&mut took, 0.95))
}

fn peak(cluster: &Cluster) -> anyhow::Result<f64> {
    let processes = cluster.processes()?;
    let ingest = processes.iter().find(|(name, _)| *name == "ingest");
    meter::peak_mib(ingest.context("ingest runs")?.1)
}
