//! Devices and simple programs get their mail through: with sloppy commands, and without a queue of their own. The
//! log tells the operator why one is refused.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::ensure;
use futures_util::future::try_join_all;
use ingest::config::{ListenerTls, RawNetwork};
use tests::{ADMIN_KEY, Cluster, Dialogue, PATIENCE, Setup, eventually};
use tokio::net::TcpStream;

use crate::PROGRAM;

const MESSAGE: &str = "From: shop@acme.example\r\n\r\nThank you.\r\n.\r\n";

#[tokio::test]
async fn devices_submit_by_smtp() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .administered()
        .taking_smtp(&[ListenerTls::Starttls])
        .configured(|config| {
            for (network, tenant) in [("127.0.0.1", "acme"), ("127.0.0.9", "printers")] {
                config
                    .ingest
                    .smtp
                    .networks
                    .push(RawNetwork { network: network.into(), tenant: tenant.into() });
            }
        });
    let cluster = setup.start_with(1).await?;
    let mut expected = BTreeSet::new();
    expected.extend(sloppy_commands_work(&cluster).await?);
    refusals_are_logged(&cluster).await?;
    a_tenant_with_only_a_network_exists(&cluster).await?;
    expected.extend(quotas_defer_and_slow_down(&cluster).await?);
    eventually("exactly the accepted mail arrives", PATIENCE, async || {
        let entries = cluster.ledger()?.into_iter();
        let arrived: BTreeSet<_> = entries.map(|one| (one.sender, one.recipient)).collect();
        let from_shop = |to: &String| ("shop@acme.example".to_owned(), to.clone());
        Ok((arrived == expected.iter().map(from_shop).collect()).then_some(()))
    })
    .await?;
    cluster.finish().await
}

async fn device(cluster: &Cluster) -> anyhow::Result<Dialogue> {
    Dialogue::begin(TcpStream::connect(cluster.smtp()?).await?).await
}

/// Returns the recipients.
async fn sloppy_commands_work(cluster: &Cluster) -> anyhow::Result<[String; 2]> {
    let mut raid = device(cluster).await?;
    let mut camera = cluster.dialogue(Ipv4Addr::new(127, 0, 0, 2)).await?;
    camera.grant("HELO\n").await?;
    let welcome = camera.log_in("acme", cluster.key(0)?).await?;
    ensure!(welcome.starts_with("235 "), "{welcome}");
    for (client, name) in [(&mut raid, "raid"), (&mut camera, "camera")] {
        client.grant("mail from: www-data@web1 RET=HDRS\n").await?;
        let recipient = format!("rcpt to: Ann <{name}@gmail.example.> NOTIFY=FAILURE \n");
        client.grant(recipient).await?;
        client.grant("data\n").await?;
        let said = client.grant(MESSAGE).await?;
        let id = said.trim_end().trim_start_matches("250 2.0.0 Ok: queued as ");
        cluster.api(0)?.get(id).await?;
    }
    Ok(["raid", "camera"].map(|name| format!("{name}@gmail.example")))
}

async fn a_tenant_with_only_a_network_exists(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    for command in ["tenant subjects printers off", "usage --tenant printers"] {
        let ran = admin.run(&command.split(' ').collect::<Vec<_>>()).await?;
        ensure!(ran.code == Some(0), "{command}: {ran:?}");
    }
    Ok(())
}

async fn refusals_are_logged(cluster: &Cluster) -> anyhow::Result<()> {
    let key = cluster.key(0)?;
    let mut client = cluster.dialogue(Ipv4Addr::new(127, 0, 0, 3)).await?;
    client.log_in(key, key).await?;
    client.log_in("orders@acme.example", key).await?;
    client.ask("MAIL FROM:<shop@acme.example>\r\n").await?;
    cluster.logged("ingest", "authentication required").await?;
    let log = cluster.log("ingest")?;
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("127.0.0.3")).collect();
    let has =
        |words: [&str; 2]| lines.iter().any(|line| words.iter().all(|word| line.contains(word)));
    ensure!(has(["orders@acme.example", "the user is wrong"]), "{log}");
    ensure!(has(["client refused", "530 5.7.0"]), "{log}");
    ensure!(!log.contains(key), "{log}");
    let mut client = cluster.dialogue(Ipv4Addr::new(127, 0, 0, 3)).await?;
    let said = client.log_in("acme", &format!("SG.{key}")).await?;
    ensure!(said.starts_with("235"), "a key with SendGrid's prefix is refused: {said}");
    Ok(())
}

/// Returns the recipients that were accepted.
async fn quotas_defer_and_slow_down(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    admin.run(&["tenant", "add", "acme"]).await?;
    let quota =
        "tenant quota acme --messages-per-second 5 --messages-per-day 14 --max-recipients 3";
    let set = admin.run(&quota.split(' ').collect::<Vec<_>>()).await?;
    ensure!(set.code == Some(0), "{set:?}");
    eventually("the quotas are in force", PATIENCE, async || {
        let codes = name_recipients(&mut device(cluster).await?, 4).await?;
        Ok((codes == "250 250 250 452").then_some(()))
    })
    .await?;

    let mut accepted: Vec<String> = (0..12).map(|n| format!("fast{n}@gmail.example")).collect();
    let burst = accepted.iter().map(async |to| device(cluster).await?.submit(to).await);
    try_join_all(burst).await?;

    let mut client = device(cluster).await?;
    assert_eq!(name_recipients(&mut client, 3).await?, "250 250 452");
    client.grant("DATA\r\n").await?;
    client.grant(MESSAGE).await?;
    assert_eq!(name_recipients(&mut client, 1).await?, "452");
    accepted.extend(["r0@gmail.example".into(), "r1@gmail.example".into()]);
    Ok(accepted)
}

/// Begins a message, and returns the reply codes for `count` recipients.
async fn name_recipients(client: &mut Dialogue, count: usize) -> anyhow::Result<String> {
    client.grant("MAIL FROM:<shop@acme.example>\r\n").await?;
    let mut codes = Vec::new();
    for number in 0..count {
        let reply = client.ask(format!("RCPT TO:<r{number}@gmail.example>\r\n"));
        codes.push(reply.await?.chars().take(3).collect::<String>());
    }
    Ok(codes.join(" "))
}
