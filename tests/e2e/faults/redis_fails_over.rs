//! With Sentinel, ingest and workers follow a failover. A Redis of the wrong kind is refused at the start.

use std::process::Stdio;

use anyhow::Context as _;
use postrider::local::{Service, free_port};
use tests::{Cluster, PATIENCE, Setup, eventually, keyed};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use crate::PROGRAM;

const PASSWORD: &str = "requirepass secret\nmasterauth secret\nrepl-diskless-sync-delay 0\n";

/// A redis-server on a port.
struct Server {
    child: Child,
    port: u16,
}

#[tokio::test]
async fn redis_fails_over() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).saying_anything().start_with(0).await?;
    let mut primary = Server::start(&cluster, PASSWORD, &[]).await?;
    let of_primary = format!("127.0.0.1 {}", primary.port);
    let replica =
        Server::start(&cluster, &format!("{PASSWORD}replicaof {of_primary}"), &[]).await?;
    eventually("the replica is connected", PATIENCE, async || {
        Ok((primary.ask("WAIT 1 100").await? == ":1").then_some(()))
    })
    .await?;
    let watching = format!(
        "sentinel monitor mail {of_primary} 1\nsentinel auth-pass mail secret\nsentinel down-after-milliseconds mail 3000\n\
         sentinel failover-timeout mail 5000"
    );
    let sentinel = Server::start(&cluster, &watching, &["--sentinel"]).await?;
    let node = format!("cluster-enabled yes\ncluster-port {}", free_port()?.port());
    let node = Server::start(&cluster, &node, &[]).await?;
    cluster.take("ingest")?.stop(PATIENCE).await?;
    is_refused(&mut cluster, &node, "is a Redis Cluster").await?;
    is_refused(&mut cluster, &sentinel, "is a Sentinel").await?;

    // The first Sentinel accepts connections, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!(
        "redis+sentinel://:secret@{},127.0.0.1:{}/mail",
        silent.local_addr()?,
        sentinel.port
    );
    cluster.reconfigure(|config| config.redis.url = url)?;
    cluster.stack()?.start_ingest().await?;
    cluster.start_workers(1).await?;
    is_used(&cluster, &primary, "before").await?;
    assert_eq!(primary.ask("SET sync 1\r\nWAIT 1 60000").await?, ":1");

    primary.child.kill().await?;
    is_used(&cluster, &replica, "after").await?;
    assert!(cluster.api(0)?.submit(keyed("ann@gmail.example", "before")).await?.replayed);
    cluster.finish().await
}

async fn is_refused(cluster: &mut Cluster, server: &Server, why: &str) -> anyhow::Result<()> {
    let name = format!("ingest-{}", server.port);
    let url = format!("redis://127.0.0.1:{}", server.port);
    let environment = [("POSTRIDER__REDIS__URL", url.as_str())];
    cluster
        .start_service(&Service { environment: &environment, ..Service::new(&name, "ingest") })?;
    assert_eq!(cluster.ends(&name).await?, Some(1));
    let log = cluster.log(&name)?;
    assert!(log.contains(why), "{log}");
    Ok(())
}

/// Waits until a repeated call is recognised, and the worker's heartbeat reaches `server`.
async fn is_used(cluster: &Cluster, server: &Server, key: &str) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    eventually("a repeated call is recognised", PATIENCE, async || {
        Ok(api.submit(keyed("ann@gmail.example", key)).await?.replayed.then_some(()))
    })
    .await?;
    assert_eq!(server.ask(&format!("EXISTS {{postrider}}:idem:acme:{key}")).await?, ":1");
    let deleted = server.ask("DEL {postrider}:workers").await?;
    assert!(deleted.starts_with(':'), "{deleted}");
    eventually("the worker shares its limits", PATIENCE, async || {
        Ok((server.ask("EXISTS {postrider}:workers").await? == ":1").then_some(()))
    })
    .await
}

impl Server {
    async fn start(cluster: &Cluster, settings: &str, flags: &[&str]) -> anyhow::Result<Self> {
        let port = free_port()?.port();
        let dir = cluster.file(&format!("redis-{port}"));
        let file = dir.join("redis.conf");
        std::fs::create_dir(&dir)?;
        std::fs::write(
            &file,
            format!("bind 127.0.0.1\nport {port}\ndir {}\n{settings}\n", dir.display()),
        )?;
        let mut command = Command::new("redis-server");
        command.arg(file).args(flags).env("LC_ALL", "C").stdout(Stdio::null()).kill_on_drop(true);
        let server = Self { child: command.spawn().context("start redis-server")?, port };
        eventually("redis-server listens", PATIENCE, async || Ok(server.ask("PING").await.ok()))
            .await?;
        Ok(server)
    }

    /// Sends `commands`, each of which has an answer of one line, and returns the last answer.
    async fn ask(&self, commands: &str) -> anyhow::Result<String> {
        let commands = format!("AUTH secret\r\n{commands}\r\n");
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.write_all(commands.as_bytes()).await?;
        let mut answers = BufReader::new(stream).lines();
        let mut last = None;
        for _ in commands.lines() {
            last = answers.next_line().await?;
        }
        last.context("redis-server has hung up")
    }
}
