//! `postrider egress` serves a client that we did not write, from the right address. It refuses strangers, other ports
//! and private addresses, and lets open connections finish at shutdown. Neither NATS nor Redis runs.

use std::net::SocketAddr;
use std::process::{Output, Stdio};

use anyhow::Context as _;
use postrider::local::Child;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{PATIENCE, eventually, get};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;

use crate::PROGRAM;

const PASSWORD: &str = "the-password-of-the-proxy";
const WORKER: &str = "127.0.1.1";

/// The proxy, and a server that it may connect to.
struct World {
    proxy: Child,
    server: TcpListener,
    dir: TempDir,
}

impl World {
    async fn start(more_config: &str) -> anyhow::Result<Self> {
        tests::install().await?;
        let dir = tempfile::tempdir()?;
        let server = TcpListener::bind("127.0.2.1:0").await?;
        let passwords = format!("the-former-password\n{PASSWORD}\n");
        std::fs::write(dir.path().join("password"), passwords)?;
        let config = format!(
            r#"log = {{ format = "json", filter = "trace" }}
            health.listen = "127.0.0.1:0"
            [egress]
            listen = "0.0.0.0:0"
            clients = ["{WORKER}"]
            password_file = "password"
            dialable = ["127.0.2.0/24"]
            ports = [{}]
            {more_config}"#,
            server.local_addr()?.port()
        );
        std::fs::write(dir.path().join("egress.toml"), config)?;
        let mut command = Command::new(PROGRAM);
        command.args(["egress", "--config", "egress.toml"]);
        let log = dir.path().join("egress.log");
        let proxy = Child::start("egress", command.current_dir(&dir), &log)?;
        Ok(Self { proxy, server, dir })
    }

    fn log(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(self.dir.path().join("egress.log"))?)
    }

    /// The address in the log line with this `message`.
    async fn address(&self, message: &str) -> anyhow::Result<SocketAddr> {
        eventually(message, PATIENCE, async || {
            let log = self.log()?;
            let line = log.lines().find(|line| line.contains(message));
            let line = line.and_then(|line| serde_json::from_str::<Value>(line).ok());
            Ok(line.and_then(|line| line["address"].as_str()?.parse().ok()))
        })
        .await
    }

    /// Lets curl fetch from the server, as a worker that dials the proxy at `ip`. Later `flags` override the others.
    async fn curl(&self, ip: &str, flags: &[&str]) -> anyhow::Result<tokio::process::Child> {
        let proxy = format!("{ip}:{}", self.address("egress listening").await?.port());
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--noproxy", ""])
            .args(["--socks5", &proxy, "--interface", WORKER])
            .args(["--proxy-user", &format!("eu-1:{PASSWORD}")])
            .args(flags)
            .arg(format!("http://{}/", self.server.local_addr()?));
        curl.stdout(Stdio::piped()).stderr(Stdio::piped());
        curl.kill_on_drop(true).spawn().context("run curl")
    }

    /// Waits until the proxy has counted `count` connections with this `outcome`.
    async fn counted(&self, outcome: &str, count: u32) -> anyhow::Result<()> {
        let health = self.address("health port listening").await?.to_string();
        let line = format!("postrider_egress_connections_total{{outcome=\"{outcome}\"}} {count}\n");
        eventually(&line, PATIENCE, async || {
            let (_, metrics) = get(&health, "/metrics").await?;
            Ok(metrics.contains(&line).then_some(()))
        })
        .await
    }

    /// Accepts a connection at the server, and reads its request.
    async fn accept(&self) -> anyhow::Result<TcpStream> {
        let (mut stream, _) = timeout(PATIENCE, self.server.accept()).await??;
        let mut lines = BufReader::new(&mut stream).lines();
        while (lines.next_line().await?).is_some_and(|line| !line.is_empty()) {}
        Ok(stream)
    }
}

/// Tells the client the address that the server sees. Returns what `curl` prints.
async fn answer(mut stream: TcpStream, curl: tokio::process::Child) -> anyhow::Result<String> {
    let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", stream.peer_addr()?.ip());
    stream.write_all(response.as_bytes()).await?;
    drop(stream);
    Ok(String::from_utf8(ended(curl).await?.stdout)?)
}

async fn ended(curl: tokio::process::Child) -> anyhow::Result<Output> {
    Ok(timeout(PATIENCE, curl.wait_with_output()).await??)
}

#[tokio::test]
async fn a_connection_leaves_from_the_dialled_or_the_named_address() -> anyhow::Result<()> {
    let world = World::start("").await?;
    for address in ["127.0.3.1", "127.0.3.2"] {
        let curl = world.curl(address, &[]).await?;
        assert_eq!(answer(world.accept().await?, curl).await?, address);
    }
    let world = World::start(r#"source_addresses = ["127.0.4.1", "127.0.4.2"]"#).await?;
    for address in ["127.0.4.1", "127.0.4.2"] {
        let login = format!("{address}:{PASSWORD}");
        let curl = world.curl("127.0.3.1", &["--proxy-user", &login]).await?;
        assert_eq!(answer(world.accept().await?, curl).await?, address);
    }
    // The SOCKS5 library logs a password as a list of bytes.
    let log = world.log()?;
    let bytes = format!("{:?}", PASSWORD.as_bytes());
    assert!(!log.contains(PASSWORD) && !log.contains(&bytes), "{log}");
    Ok(())
}

#[tokio::test]
async fn strangers_other_ports_and_private_addresses_are_refused() -> anyhow::Result<()> {
    let world = World::start("").await?;
    let port = world.address("egress listening").await?.port();
    let by_name = format!("127.0.3.1:{port}");
    for (flags, outcome) in [
        (&["--interface", "127.0.1.2"][..], "unknown_client"),
        (&["--proxy-user", "eu-1:guessed"], "wrong_password"),
        (&["--socks4", &by_name], "bad_handshake"),
        (&["--connect-to", "::127.0.2.1:22"], "forbidden_port"),
        (&["--connect-to", "::10.0.0.1:"], "forbidden_address"),
        (&["--socks5-hostname", &by_name, "--connect-to", "::a.example:"], "unsupported_request"),
    ] {
        let output = ended(world.curl("127.0.3.1", flags).await?).await?;
        assert!(!output.status.success(), "{outcome}: {output:?}");
        world.counted(outcome, 1).await?;
    }
    world.counted("connected", 0).await
}

#[tokio::test]
async fn an_open_connection_outlasts_a_full_proxy_and_a_shutdown() -> anyhow::Result<()> {
    let mut world = World::start("max_connections = 1").await?;
    let curl = world.curl("127.0.3.1", &[]).await?;
    let open = world.accept().await?;
    let second = ended(world.curl("127.0.3.1", &[]).await?).await?;
    assert!(!second.status.success());
    world.counted("full", 1).await?;

    world.proxy.signal(Signal::TERM)?;
    let health = world.address("health port listening").await?.to_string();
    eventually("the proxy is not ready", PATIENCE, async || {
        Ok((get(&health, "/readyz").await?.0 == 503).then_some(()))
    })
    .await?;
    assert_eq!(answer(open, curl).await?, "127.0.3.1");
    eventually("the proxy ends", PATIENCE, async || Ok(world.proxy.has_ended().then_some(())))
        .await?;
    assert!(world.proxy.stop(PATIENCE).await?.success());
    Ok(())
}
