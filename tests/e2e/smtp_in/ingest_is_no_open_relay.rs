//! The SMTP ports relay no mail for a client that has not logged in.

use std::net::Ipv4Addr;

use anyhow::ensure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ingest::config::ListenerTls;
use tests::{Cluster, Dialogue, Setup};
use tokio::net::TcpStream;

use crate::PROGRAM;
use crate::support::drained::jobs;

/// Address tricks that have opened relays: names that seem local, source routes, percent signs,
/// exclamation marks and quotes.
const SENDERS: [&str; 10] = [
    "<>",
    "<spam@evil.example>",
    "<shop@acme.example>",
    "<postmaster>",
    "<postmaster@localhost>",
    "<spam@[127.0.0.1]>",
    "<spam>",
    "<spam@mail.postrider.example>",
    "<\"spam@evil.example\"@acme.example>",
    "<@acme.example:spam@evil.example>",
];
const RECIPIENTS: [&str; 10] = [
    "<victim@gmail.example>",
    "<victim%gmail.example@acme.example>",
    "<victim%gmail.example@[127.0.0.1]>",
    "<\"victim@gmail.example\">",
    "<\"victim%gmail.example\"@acme.example>",
    "<@acme.example:victim@gmail.example>",
    "<gmail.example!victim@acme.example>",
    "<gmail.example!victim>",
    "<victim@gmail.example@acme.example>",
    "<victim@acme.example@gmail.example>",
];

/// Clients that try at once.
const CONCURRENCY: usize = 25;

#[tokio::test]
async fn ingest_is_no_open_relay() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls, ListenerTls::None]);
    let cluster = setup.start_with(0).await?;
    let forms = SENDERS.iter().flat_map(|from| RECIPIENTS.map(|to| (*from, to)));
    let tries = forms.map(|(from, to)| relay(&cluster, from, to));
    let tries = stream::iter(tries).buffer_unordered(CONCURRENCY);
    let tried: Vec<()> = tries.try_collect().await?;
    assert_eq!(tried.len(), 100);
    let queued = jobs(cluster.nats_url()?).await?;
    assert!(queued.is_empty(), "{queued:?}");
    cluster.finish().await
}

/// Tries to relay in plaintext, with and without STARTTLS on offer, and over TLS.
async fn relay(cluster: &Cluster, from: &str, to: &str) -> anyhow::Result<()> {
    for kind in [ListenerTls::Starttls, ListenerTls::None] {
        let connection = TcpStream::connect(cluster.smtp_by(kind)?).await?;
        is_refused(Dialogue::begin(connection).await?, from, to).await?;
    }
    let encrypted = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    is_refused(encrypted, from, to).await
}

/// Fails unless a client that does not log in is refused at every step.
async fn is_refused(mut dialogue: Dialogue, from: &str, to: &str) -> anyhow::Result<()> {
    dialogue.grant("EHLO evil.example\r\n").await?;
    for command in [
        format!("MAIL FROM:{from}"),
        format!("RCPT TO:{to}"),
        "DATA".to_owned(),
        "BDAT 0 LAST".to_owned(),
    ] {
        let reply = dialogue.ask(format!("{command}\r\n")).await?;
        ensure!(reply.starts_with('5'), "{from} {to}: {command}: {reply}");
    }
    Ok(())
}
