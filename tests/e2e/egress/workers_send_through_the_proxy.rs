//! Workers send through `postrider egress`. While it is dead, the pool's other source sends, and no attempt is used.

use api::v1::EventKind;
use postrider::local::{Service, free_port};
use tests::{Cluster, PATIENCE, Setup, eventually, letter};

use crate::PROGRAM;

const PROXIED: &str = "127.0.8.1";
const LOCAL: &str = "127.0.8.2";

#[tokio::test]
async fn workers_send_through_the_proxy() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().saying_anything();
    let mut cluster = setup.start_with(0).await?;
    let listen = free_port()?;
    let password = cluster.file("password");
    std::fs::write(&password, "the-password-of-the-proxy\n")?;
    let mx_port = cluster.stack()?.mx_port();
    cluster.reconfigure(|config| {
        config.egress.listen = listen.to_string();
        config.egress.clients = vec!["127.0.0.0/8".into()];
        config.egress.dialable = vec!["127.0.0.0/8".into()];
        config.egress.password_file.clone_from(&password);
        config.egress.source_addresses = vec![PROXIED.into()];
        config.egress.ports = vec![mx_port];
    })?;
    cluster.start_service(&Service::new("egress", "egress"))?;
    cluster.logged("egress", "egress listening").await?;
    let login = format!("--username eu-1 --password-file {}", password.display());
    for command in [
        &format!("source set proxied --proxy {listen} {login}"),
        &format!("source set local --address {LOCAL}"),
        "pool set default proxied=1000 local",
    ] {
        cluster.administer(command).await?;
    }
    cluster.stack()?.start_worker("worker")?;
    eventually("mail leaves from the proxy", PATIENCE, async || {
        Ok((send(&cluster, "ann@gmail.example").await? == PROXIED).then_some(()))
    })
    .await?;

    cluster.kill("egress").await?;
    assert_eq!(send(&cluster, "ann@slow.example").await?, LOCAL);
    cluster.finish().await
}

/// Sends a message, which must need one attempt. Returns the address that it has arrived from.
async fn send(cluster: &Cluster, to: &str) -> anyhow::Result<String> {
    let api = cluster.api(0)?;
    let id = api.submit(letter(to)).await?.message_id;
    api.has_event(&id, EventKind::Delivered).await?;
    let events = api.get(&id).await?.jobs.remove(0).events;
    anyhow::ensure!(events.iter().all(|event| event.attempt <= 1), "{events:?}");
    let client = cluster.ledger()?.pop().map(|entry| entry.client.to_string());
    Ok(client.unwrap_or_default())
}
