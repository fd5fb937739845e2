//! Idle SMTP sessions use little memory. A client that sends one byte a second delays no other
//! client.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ingest::config::ListenerTls;
use tests::meter::{median, resident_mib};
use tests::{Cluster, Dialogue, Setup, sized};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::PROGRAM;

/// The number of idle, logged-in clients: by default, and in `make proof`.
const SOME: usize = 500;
const ALL: usize = 5000;
/// How many of them connect at once.
const CONCURRENCY: usize = 8;
/// Ingest's memory limit with all of them, in MiB.
const MEMORY: f64 = 256.0;
/// Slow clients of each kind.
const SLOW: usize = 5;
/// The time between two bytes of a slow client.
const PAUSE: Duration = Duration::from_secs(1);
/// Messages of others, before and meanwhile.
const MESSAGES: usize = 30;
/// The seconds by which the other clients' median latency may grow.
const DELAY: f64 = 0.25;

#[tokio::test]
async fn a_slow_smtp_client_delays_no_other() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls, ListenerTls::Implicit]);
    let cluster = setup.start_with(0).await?;
    let usual = latency(&cluster).await?;
    let before = resident(&cluster)?;
    let count = sized(SOME, ALL);
    let idle = stream::iter(0..count).map(|_| logged_in(&cluster));
    let idle: Vec<Dialogue> = idle.buffer_unordered(CONCURRENCY).try_collect().await?;
    let each = (resident(&cluster)? - before) / count as f64;
    let slow = (0..SLOW).map(|_| be_slow(&cluster));
    let waited = tokio::select! {
        waited = latency(&cluster) => waited?,
        ended = try_join_all(slow) => bail!("slow clients were sent away: {ended:?}"),
    };
    let memory = before + each * ALL as f64;
    println!(
        "ingest takes {before:.0} MiB, and {memory:.0} with {ALL} idle sessions; others waited {waited:.3} s, and {usual:.3} before"
    );
    ensure!(memory < MEMORY, "{ALL} idle sessions would take {memory:.0} MiB");
    ensure!(waited < usual + DELAY, "others waited {waited:.3} s, and {usual:.3} s before");
    drop(idle);
    cluster.finish().await
}

async fn logged_in(cluster: &Cluster) -> anyhow::Result<Dialogue> {
    let mut client = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    let reply = client.log_in("acme", cluster.key(0)?).await?;
    ensure!(reply.starts_with("235 "), "{reply}");
    Ok(client)
}

/// The median seconds from connecting to the reply to a message.
async fn latency(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut took = Vec::new();
    for number in 0..MESSAGES {
        let began = Instant::now();
        let mut client = logged_in(cluster).await?;
        client.submit(&format!("m{number}@gmail.example")).await?;
        took.push(began.elapsed().as_secs_f64());
    }
    median(took).context("no message was sent")
}

/// Three clients send one byte a second for ever: in a TLS handshake, a command and a message.
async fn be_slow(cluster: &Cluster) -> anyhow::Result<()> {
    let mut handshake = TcpStream::connect(cluster.smtp_by(ListenerTls::Implicit)?).await?;
    let mut command = logged_in(cluster).await?;
    command.say("MAIL FROM:<").await?;
    let mut message = logged_in(cluster).await?;
    message.grant("MAIL FROM:<shop@acme.example>\r\n").await?;
    message.grant("RCPT TO:<slow@gmail.example>\r\n").await?;
    message.grant("DATA\r\n").await?;
    // The start of a 16 KiB handshake record.
    for octet in b"\x16\x03\x01\x40\x00\x01".iter().chain(std::iter::repeat(&b'x')) {
        let octet = std::slice::from_ref(octet);
        // It may last for half a minute.
        let _ = handshake.write_all(octet).await;
        command.say(b"x").await?;
        message.say(b"x").await?;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Ingest's resident memory, in MiB.
fn resident(cluster: &Cluster) -> anyhow::Result<f64> {
    let processes = cluster.processes()?;
    let ingest = processes.iter().find(|(name, _)| *name == "ingest");
    resident_mib(ingest.context("ingest runs")?.1)
}
