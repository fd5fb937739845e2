//! Starts nats-servers, one or a cluster, with JetStream and `sync_interval: always`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, bail};
use model::ByteSize;
use serde::Deserialize;
use tokio::process::Command;

use super::child::Child;
use super::disk;
use super::programs::{self, Search};
use super::secrets::random_key;

/// Long, because the server reads its whole store before it listens.
const START_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The directory of the streams, relative to the server's directory.
const STORE: &str = "jetstream";
/// The log file, relative to the server's directory.
pub(super) const LOG: &str = "nats.log";
/// The user name for a server with a password.
const USER: &str = "postrider";

/// When a nats-server syncs to disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncInterval {
    /// Before it acknowledges: a power cut loses nothing that was accepted.
    Always,
    /// Every two minutes, the default of nats-server. Tests check that Postrider refuses it.
    Default,
}

/// The settings of a server, which stay the same across restarts.
#[derive(Debug, Clone)]
struct Setup {
    dir: PathBuf,
    max_file: ByteSize,
    interval: SyncInterval,
    /// The number of this node, and the route addresses of all nodes.
    cluster: Option<(usize, Vec<SocketAddr>)>,
    /// The password that keeps out other users of this machine.
    password: Option<String>,
}

/// A single server with a password, which another program starts.
pub(crate) struct Standalone {
    pub(crate) dir: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) monitor: SocketAddr,
    pub(crate) max_file: ByteSize,
    pub(crate) password: String,
}

impl Standalone {
    /// The URL for clients, with the password.
    pub(crate) fn url(&self) -> String {
        format!("nats://{USER}:{}@{}", self.password, self.listen)
    }

    /// The text of the configuration file.
    pub(crate) fn configuration(&self) -> String {
        let setup = Setup {
            dir: self.dir.clone(),
            max_file: self.max_file,
            interval: SyncInterval::Always,
            cluster: None,
            password: Some(self.password.clone()),
        };
        setup.configuration(&self.listen.to_string(), &self.monitor.to_string())
    }
}

/// The storage limit in a configuration file, if it is a plain number of bytes.
pub(crate) fn max_file_in(configuration: &str) -> Option<ByteSize> {
    let (_, rest) = configuration.split_once("max_file_store: ")?;
    let (bytes, _) = rest.split_once(',')?;
    bytes.parse().ok().map(ByteSize)
}

/// The directory of the server that a configuration file describes, if [`Standalone`] has written it.
pub(crate) fn dir_in(configuration: &str) -> Option<PathBuf> {
    let (_, rest) = configuration.split_once("store_dir: \"")?;
    let (store, _) = rest.split_once('"')?;
    store.strip_suffix(STORE).map(PathBuf::from)
}

/// A running nats-server.
#[derive(Debug)]
pub struct NatsServer {
    child: Child,
    setup: Setup,
    /// The URL for clients: `nats://host:port`.
    pub url: String,
    /// Its monitoring endpoint: `http://host:port`.
    pub monitor: String,
}

/// The content of nats-server's ports file.
#[derive(Deserialize)]
struct Ports {
    nats: Vec<String>,
    monitoring: Vec<String>,
}

impl NatsServer {
    /// Starts a server with its data in `dir`, on free ports of loopback.
    pub async fn start(dir: &Path) -> anyhow::Result<Self> {
        Self::start_syncing(dir, SyncInterval::Always).await
    }

    /// Like [`Self::start`], with a sync interval.
    pub async fn start_syncing(dir: &Path, interval: SyncInterval) -> anyhow::Result<Self> {
        Self::start_as(Setup::new(dir, interval, None)?).await
    }

    /// Like [`Self::start`], with a new random password, which is part of the URL.
    pub async fn start_with_password(dir: &Path) -> anyhow::Result<Self> {
        let mut setup = Setup::new(dir, SyncInterval::Always, None)?;
        setup.password = Some(random_key());
        Self::start_as(setup).await
    }

    /// Like [`Self::start`], with the storage limit `max_file`, even if the disk is smaller.
    pub async fn start_with_max_file(dir: &Path, max_file: ByteSize) -> anyhow::Result<Self> {
        Self::start_as(Setup::new(dir, SyncInterval::Always, Some(max_file))?).await
    }

    /// Starts a cluster, each node with its data in a directory `node-<number>` below `dir`. Node `a` reaches node `b` at
    /// `routes[a][b]`, and listens at `routes[a][a]`.
    pub async fn start_cluster(
        dir: &Path,
        interval: SyncInterval,
        routes: &[Vec<SocketAddr>],
    ) -> anyhow::Result<Vec<Self>> {
        let mut servers = Vec::new();
        for (number, own) in routes.iter().enumerate() {
            let mut setup = Setup::new(&node_dir(dir, routes.len(), number), interval, None)?;
            setup.cluster = Some((number, own.clone()));
            servers.push(Self::start_as(setup).await?);
        }
        Ok(servers)
    }

    async fn start_as(setup: Setup) -> anyhow::Result<Self> {
        let (child, ports) = launch(&setup, "127.0.0.1:-1", "127.0.0.1:-1").await?;
        let first =
            |list: Vec<String>| list.into_iter().next().context("nats-server reported no port");
        Ok(Self {
            url: setup.with_login(&first(ports.nats)?)?,
            monitor: first(ports.monitoring)?,
            child,
            setup,
        })
    }

    /// Kills the server and restarts it with the same data and ports. Simulates a crash.
    pub async fn kill_and_restart(&mut self) -> anyhow::Result<()> {
        self.end().await?;
        self.start_again().await
    }

    /// Stops the server cleanly and restarts it with the same data and ports.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.stop_gracefully().await?;
        self.start_again().await
    }

    /// Stops the server cleanly, so that it flushes its state. It can be restarted.
    pub async fn stop_gracefully(&mut self) -> anyhow::Result<()> {
        self.child.stop_gracefully(STOP_TIMEOUT).await?;
        Ok(())
    }

    /// Kills the server. It can be restarted.
    pub async fn end(&mut self) -> anyhow::Result<()> {
        self.child.end().await
    }

    /// Restarts the server after it has exited, with the same data and ports.
    pub async fn start_again(&mut self) -> anyhow::Result<()> {
        let listen = authority(&self.url)?;
        let http = authority(&self.monitor)?;
        let (child, _) = launch(&self.setup, listen, http).await?;
        self.child = child;
        Ok(())
    }

    /// Whether the server has exited.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.has_ended()
    }

    /// Waits until the server exits.
    pub(crate) async fn ended(&mut self) -> anyhow::Result<ExitStatus> {
        self.child.ended().await
    }

    /// The directory of its data.
    pub fn store(&self) -> PathBuf {
        self.setup.dir.join(STORE)
    }

    /// Removes the store, as if the disk was replaced. Stop the server first.
    pub fn wipe(&self) -> anyhow::Result<()> {
        let store = self.store();
        std::fs::remove_dir_all(&store).with_context(|| format!("remove {}", store.display()))
    }

    /// Sets the storage limit for the next start.
    pub fn set_max_file(&mut self, max_file: ByteSize) {
        self.setup.max_file = max_file;
    }

    /// The storage limit.
    pub fn max_file(&self) -> ByteSize {
        self.setup.max_file
    }

    /// The server's name in its cluster.
    pub fn name(&self) -> String {
        self.setup.name()
    }

    /// The store of node `number` of `nodes`, which were started in `dir`.
    pub fn store_in(dir: &Path, nodes: usize, number: usize) -> PathBuf {
        node_dir(dir, nodes, number).join(STORE)
    }

    /// The process.
    pub fn child(&self) -> &Child {
        &self.child
    }

    /// Stops the server cleanly.
    pub async fn stop(self) {
        if let Err(error) = self.child.stop(STOP_TIMEOUT).await {
            tracing::warn!(error = format!("{error:#}"), "nats-server not stopped cleanly");
        }
    }

    /// Kills the server: nothing is flushed.
    pub async fn kill(self) -> anyhow::Result<()> {
        self.child.kill().await
    }
}

/// The directory of a node: a single server needs none of its own.
fn node_dir(dir: &Path, nodes: usize, number: usize) -> PathBuf {
    match nodes {
        1 => dir.to_owned(),
        _ => dir.join(format!("node-{number}")),
    }
}

/// Starts a server that listens at these addresses; port -1 is a free one.
async fn launch(setup: &Setup, listen: &str, http: &str) -> anyhow::Result<(Child, Ports)> {
    let dir = &setup.dir;
    remove_ports_files(dir)?;
    let config = dir.join("nats.conf");
    let text = setup.configuration(listen, http);
    std::fs::write(&config, format!("{text}ports_file_dir: \"{}\"\n", dir.display()))
        .context("write the configuration of nats-server")?;
    let mut command = Command::new(programs::nats_server(Search::Checkout)?);
    let log = dir.join(LOG);
    let mut child =
        Child::start_exclusive("nats-server", command.arg("-c").arg(&config), &log).await?;
    let ports = wait_for_ports(dir, &mut child).await?;
    Ok((child, ports))
}

/// The `host:port` of a URL.
fn authority(url: &str) -> anyhow::Result<&str> {
    let (_, authority) = url.split_once("://").context("read the server's URL")?;
    Ok(authority.rsplit('@').next().unwrap_or(authority))
}

impl Setup {
    /// A single server without a password. Without `max_file`, the free space sets the storage limit.
    fn new(dir: &Path, interval: SyncInterval, max_file: Option<ByteSize>) -> anyhow::Result<Self> {
        let dir = disk::private(dir)?;
        let store = dir.join(STORE);
        std::fs::create_dir_all(&store).with_context(|| format!("create {}", store.display()))?;
        Ok(Self {
            max_file: match max_file {
                Some(promised) => promised,
                None => disk::max_file(&store)?,
            },
            dir,
            interval,
            cluster: None,
            password: None,
        })
    }

    fn name(&self) -> String {
        match &self.cluster {
            Some((number, _)) => format!("postrider-{number}"),
            None => "postrider".to_owned(),
        }
    }

    /// `url` with the user and password that clients need.
    fn with_login(&self, url: &str) -> anyhow::Result<String> {
        Ok(match &self.password {
            Some(password) => format!("nats://{USER}:{password}@{}", authority(url)?),
            None => url.to_owned(),
        })
    }

    fn configuration(&self, listen: &str, http: &str) -> String {
        let name = self.name();
        let dir = self.dir.display();
        let sync = match self.interval {
            SyncInterval::Always => ", sync_interval: always",
            SyncInterval::Default => "",
        };
        format!(
            "server_name: {name}\n\
             listen: \"{listen}\"\n\
             http: \"{http}\"\n\
             # Accepted means synced: without this a power cut loses acknowledged mail.\n\
             jetstream {{ store_dir: \"{dir}/{STORE}\", max_file_store: {}{sync} }}\n\
             {}{}",
            self.max_file.0,
            self.login_section(),
            self.cluster_section()
        )
    }

    fn login_section(&self) -> String {
        let login =
            |password| format!("authorization {{ user: {USER}, password: \"{password}\" }}\n");
        self.password.as_ref().map(login).unwrap_or_default()
    }

    fn cluster_section(&self) -> String {
        let Some((number, routes)) = &self.cluster else {
            return String::new();
        };
        let others: Vec<String> =
            routes.iter().map(|route| format!("\"nats://{route}\"")).collect();
        // Nothing listens at the advertised address. Otherwise gossip would lead the servers around a test's relays.
        format!(
            "cluster {{ name: postrider, listen: \"{}\", advertise: \"127.0.0.1:1\", routes: [{}], ping_interval: 2s }}\n",
            routes[*number],
            others.join(", ")
        )
    }
}

/// Waits until the server has written its ports file.
async fn wait_for_ports(dir: &Path, child: &mut Child) -> anyhow::Result<Ports> {
    let file = ports_file(dir, child).context("nats-server ended at once")?;
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        if let Ok(text) = std::fs::read_to_string(&file)
            && let Ok(ports) = serde_json::from_str(&text)
        {
            return Ok(ports);
        }
        if child.has_ended() || tokio::time::Instant::now() > deadline {
            bail!("nats-server did not start; see {}", dir.join(LOG).display());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Removes the ports files of killed servers. In a container, the next server may have the same pid.
fn remove_ports_files(dir: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir).context("list the directory of nats-server")? {
        let path = entry.context("list the directory of nats-server")?.path();
        if path.extension().is_some_and(|extension| extension == "ports") {
            std::fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    Ok(())
}

fn ports_file(dir: &Path, child: &Child) -> Option<PathBuf> {
    Some(dir.join(format!("nats-server_{}.ports", child.pid()?)))
}
