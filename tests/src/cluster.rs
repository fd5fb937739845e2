//! A cluster of real processes that lives as long as its test.

mod lanes;
mod logs;
pub(crate) mod tools;
pub(crate) mod world;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ingest::config::{ListenerTls, RawListener};
use mailsim::ledger::{self, Entry};
use model::ByteSize;
use postrider::config::{Nats, RawConfig, RawNats};
use postrider::local::{
    Child, NatsServer, PostgresServer, Service, Stack, StackOptions, SyncInterval, free_ports,
};
use queue::LaneMap;
use tempfile::TempDir;

use self::world::world;
use crate::{Api, Arrivals, PATIENCE, Routes, Verbs, eventually, sized};

/// The admin key of a cluster that is [`administered`](Setup::administered).
pub const ADMIN_KEY: &str = "the admin key of all tests";

/// The options for a test's cluster.
#[derive(Clone)]
pub struct Setup {
    program: PathBuf,
    tenants: Vec<String>,
    config: RawConfig,
    allowed: Vec<&'static str>,
    may_say_anything: bool,
    sync: SyncInterval,
    nodes: usize,
    routes: Option<Vec<Vec<SocketAddr>>>,
    stores: Vec<PathBuf>,
    redis_store: Option<PathBuf>,
    max_file: Option<ByteSize>,
    has_postgres: bool,
}

impl Setup {
    /// One tenant and [`world`], run by the program at `program`. Outside `make proof` the queue has one lane, as on one
    /// machine, because setting up a cluster's streams would take longer than most tests.
    pub fn new(program: &str) -> Self {
        let mut config = world();
        config.nats.lanes = sized(1, config.nats.lanes);
        Self {
            program: program.into(),
            tenants: vec!["acme".into()],
            config,
            allowed: Vec::new(),
            may_say_anything: false,
            sync: SyncInterval::Always,
            nodes: 1,
            routes: None,
            stores: Vec::new(),
            redis_store: None,
            max_file: None,
            has_postgres: false,
        }
    }

    /// Changes the configuration file.
    pub fn configured(mut self, change: impl FnOnce(&mut RawConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Gives the queue as many lanes as a cluster has by default.
    pub fn with_cluster_lanes(self) -> Self {
        self.configured(|config| config.nats.lanes = RawNats::default().lanes)
    }

    /// Gives the installation the admin key [`ADMIN_KEY`].
    pub fn administered(self) -> Self {
        let digest = access::secret::key_sha256(ADMIN_KEY);
        self.configured(|config| config.ingest.admin_key_sha256 = Some(digest))
    }

    /// Accepts messages by SMTP, with one port for each of `kinds`.
    pub fn taking_smtp(self, kinds: &[ListenerTls]) -> Self {
        let listeners =
            kinds.iter().map(|tls| RawListener { listen: "127.0.0.1:0".into(), tls: *tls });
        self.configured(|config| config.ingest.smtp.listeners.extend(listeners))
    }

    /// Starts a PostgreSQL for the message log.
    pub fn with_postgres(mut self) -> Self {
        self.has_postgres = true;
        self
    }

    /// Adds a tenant.
    pub fn tenant(mut self, name: &str) -> Self {
        self.tenants.push(name.into());
        self
    }

    /// Allows a WARN or ERROR that the scenario causes, by its message.
    pub fn allowing(mut self, message: &'static str) -> Self {
        self.allowed.push(message);
        self
    }

    /// Allows the guard's warnings about events that the scenario removes before it has read them.
    pub fn removing_events(self) -> Self {
        self.allowing("guard interrupted, trying again")
            .allowing("events were removed before they were counted; raise nats.event_bytes or nats.event_age")
    }

    /// Skips the log check, for scenarios that cause too many errors to list.
    pub fn saying_anything(mut self) -> Self {
        self.may_say_anything = true;
        self
    }

    /// Three nats-servers, with three replicas. Tests that cut their power must use ordered disks.
    pub fn on_three_nodes(mut self) -> Self {
        self.nodes = 3;
        self.config.nats.ordered_disks = true;
        self
    }

    /// The nats-servers reach each other only through `routes`.
    pub fn routed_through(mut self, routes: &Routes) -> Self {
        self.routes = Some(routes.addresses());
        self
    }

    /// The data directory of each nats-server.
    pub fn storing_in(mut self, stores: Vec<PathBuf>) -> Self {
        self.stores = stores;
        self
    }

    /// The data directory of Redis.
    pub fn redis_storing_in(mut self, store: PathBuf) -> Self {
        self.redis_store = Some(store);
        self
    }

    /// Sets the nats-server's `max_file_store`, whatever its disk holds.
    pub fn storing_at_most(mut self, max_file: ByteSize) -> Self {
        self.max_file = Some(max_file);
        self
    }

    /// A nats-server that does not sync before it acknowledges.
    pub fn syncing_lazily(mut self) -> Self {
        self.sync = SyncInterval::Default;
        self
    }

    /// Starts the servers and the simulator.
    pub async fn start(self) -> anyhow::Result<Cluster> {
        tools::install().await?;
        let dir = tempfile::Builder::new().prefix("postrider-e2e-").tempdir();
        let dir = dir.context("make a directory")?;
        let options = StackOptions {
            program: self.program.clone(),
            dir: dir.path().to_owned(),
            tenants: self.tenants.clone(),
            config: self.config.clone(),
        };
        if let Some(store) = &self.redis_store {
            let link = dir.path().join("redis");
            std::os::unix::fs::symlink(store, link).context("point to the store of Redis")?;
        }
        let nats_dir = dir.path().join("nats");
        let stack = match self.start_nats(&nats_dir).await {
            Ok(nats) => Stack::start_on(nats, options).await,
            Err(error) => Err(error),
        };
        let mut stack = stack.inspect_err(|_| eprint!("{}", logs::tails(dir.path())))?;
        if self.has_postgres {
            stack.start_postgres().await?;
        }
        Ok(Cluster {
            stack: Some(stack),
            program: self.program,
            lanes: lane_map(&self.config.nats)?,
            allowed: self.allowed,
            may_say_anything: self.may_say_anything,
            dir,
        })
    }

    /// Also starts one ingest service and `workers` workers, and waits until they have divided the
    /// lanes.
    pub async fn start_with(self, workers: usize) -> anyhow::Result<Cluster> {
        let mut cluster = self.start().await?;
        cluster.stack()?.start_ingest().await?;
        cluster.start_workers(workers).await?;
        Ok(cluster)
    }

    /// Starts two equal clusters, for comparisons in which machine load affects both.
    pub async fn start_pair(self, workers: usize) -> anyhow::Result<(Cluster, Cluster)> {
        let first = self.clone().start_with(workers).await?;
        Ok((first, self.start_with(workers).await?))
    }

    async fn start_nats(&self, dir: &Path) -> anyhow::Result<Vec<NatsServer>> {
        for (number, store) in self.stores.iter().enumerate() {
            let link = NatsServer::store_in(dir, self.nodes, number);
            let parent = link.parent().context("a store lies in a directory")?;
            std::fs::create_dir_all(parent).context("make the server's directory")?;
            std::os::unix::fs::symlink(store, &link).context("point to the store")?;
        }
        if self.nodes > 1 {
            let direct = vec![free_ports(self.nodes)?; self.nodes];
            let routes = self.routes.as_ref().unwrap_or(&direct);
            return NatsServer::start_cluster(dir, self.sync, routes).await;
        }
        let server = match self.max_file {
            Some(max_file) => NatsServer::start_with_max_file(dir, max_file).await?,
            None => NatsServer::start_syncing(dir, self.sync).await?,
        };
        Ok(vec![server])
    }
}

/// A running cluster. Dropped without [`finish`](Self::finish), it shows its logs and keeps them.
pub struct Cluster {
    stack: Option<Stack>,
    program: PathBuf,
    lanes: LaneMap,
    allowed: Vec<&'static str>,
    may_say_anything: bool,
    dir: TempDir,
}

impl Cluster {
    /// Starts the first `workers` workers, and waits until they have divided the lanes.
    pub async fn start_workers(&mut self, workers: usize) -> anyhow::Result<()> {
        let stack = self.stack()?;
        let workers: Vec<String> = (1..=workers).map(|number| format!("worker-{number}")).collect();
        for worker in &workers {
            stack.start_worker(worker)?;
        }
        if workers.is_empty() {
            return Ok(());
        }
        self.shared_out(&workers, PATIENCE).await
    }

    /// The processes.
    pub fn stack(&mut self) -> anyhow::Result<&mut Stack> {
        self.stack.as_mut().context("the cluster has been stopped")
    }

    /// The database of a cluster [`with_postgres`](Setup::with_postgres).
    pub fn postgres(&mut self) -> anyhow::Result<&mut PostgresServer> {
        self.stack()?.postgres()
    }

    fn running(&self) -> anyhow::Result<&Stack> {
        self.stack.as_ref().context("the cluster has been stopped")
    }

    /// The API as tenant number `tenant` calls it.
    pub fn api(&self, tenant: usize) -> anyhow::Result<Api> {
        Api::anonymous(&self.running()?.url())?.with_key(self.key(tenant)?)
    }

    /// The API as a stranger calls it.
    pub fn anonymous(&self) -> anyhow::Result<Api> {
        Api::anonymous(&self.running()?.url())
    }

    /// The API as the administrator calls it.
    pub fn admin(&self) -> anyhow::Result<Api> {
        self.anonymous()?.with_key(ADMIN_KEY)
    }

    /// Starts a second ingest service, and returns a client for it without a key.
    pub async fn another_ingest(&mut self) -> anyhow::Result<Api> {
        Api::anonymous(&self.start_another_ingest().await?)
    }

    /// Starts a second ingest service, and returns the first tenant's client commands for it.
    pub async fn verbs_of_another_ingest(&mut self) -> anyhow::Result<Verbs> {
        Ok(Verbs { server: self.start_another_ingest().await?, ..self.verbs()? })
    }

    /// Returns the URL of its API.
    async fn start_another_ingest(&mut self) -> anyhow::Result<String> {
        let address = postrider::local::free_port()?.to_string();
        let environment = [("POSTRIDER__INGEST__LISTEN", address.as_str())];
        // The first one has these ports.
        self.reconfigure(|config| config.ingest.smtp.listeners.clear())?;
        self.start_service(&Service {
            environment: &environment,
            ..Service::new("ingest-2", "ingest")
        })?;
        self.logged("ingest-2", "ingest listening").await?;
        Ok(format!("http://{address}"))
    }

    /// The client commands of the first tenant.
    pub fn verbs(&self) -> anyhow::Result<Verbs> {
        self.verbs_of(0)
    }

    /// The client commands of tenant number `tenant`.
    pub fn verbs_of(&self, tenant: usize) -> anyhow::Result<Verbs> {
        Ok(Verbs {
            program: self.program.clone(),
            server: self.running()?.url(),
            key: self.key(tenant)?.to_owned(),
        })
    }

    /// The client commands, run with this API key.
    pub fn verbs_with(&self, key: &str) -> anyhow::Result<Verbs> {
        let key = key.to_owned();
        Ok(Verbs { key, ..self.verbs()? })
    }

    /// The name and pid of every server and service, without the simulator.
    pub fn processes(&self) -> anyhow::Result<Vec<(&str, u32)>> {
        let children = self.running()?.processes();
        Ok(children.filter_map(|child| Some((child.name(), child.pid()?))).collect())
    }

    /// The URL of the API.
    pub fn url(&self) -> anyhow::Result<String> {
        Ok(self.running()?.url())
    }

    /// The address of the STARTTLS submission port.
    pub fn smtp(&self) -> anyhow::Result<SocketAddr> {
        self.smtp_by(ListenerTls::Starttls)
    }

    /// The address of the submission port with this kind of TLS.
    pub fn smtp_by(&self, tls: ListenerTls) -> anyhow::Result<SocketAddr> {
        self.running()?.smtp(tls)
    }

    /// The certificate that clients have to trust.
    pub fn certificate(&self) -> anyhow::Result<&Path> {
        Ok(self.running()?.certificate())
    }

    /// The API key of tenant number `tenant`.
    pub fn key(&self, tenant: usize) -> anyhow::Result<&str> {
        let key = self.running()?.keys().get(tenant);
        key.map(String::as_str).context("no such tenant")
    }

    /// The URL of the first nats-server.
    pub fn nats_url(&self) -> anyhow::Result<&str> {
        let first = self.running()?.nats().first();
        Ok(&first.context("no nats-server runs")?.url)
    }

    /// The URL of the first nats-server's monitoring port.
    pub fn nats_monitor(&self) -> anyhow::Result<&str> {
        let first = self.running()?.nats().first();
        Ok(&first.context("no nats-server runs")?.monitor)
    }

    /// The first nats-server.
    pub fn nats_process(&self) -> anyhow::Result<&Child> {
        let first = self.running()?.nats().first();
        Ok(first.context("no nats-server runs")?.child())
    }

    /// A file for the test's own use.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The simulator's decisions so far.
    pub fn ledger(&self) -> anyhow::Result<Vec<Entry>> {
        let file = self.running()?.ledger();
        if !file.exists() {
            return Ok(Vec::new());
        }
        ledger::read(&file).context("read the ledger")
    }

    /// The simulator's ledger file.
    pub fn ledger_file(&self) -> anyhow::Result<PathBuf> {
        Ok(self.running()?.ledger())
    }

    /// Follows the simulator's decisions from now on.
    pub fn arrivals(&self) -> anyhow::Result<Arrivals> {
        Arrivals::after_now(self.running()?.ledger())
    }

    /// The text of a service's log.
    pub fn log(&self, name: &str) -> anyhow::Result<String> {
        let file = self.running()?.log(name);
        std::fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))
    }

    /// Waits until a service's log contains `text`.
    pub async fn logged(&self, name: &str, text: &str) -> anyhow::Result<()> {
        eventually(&format!("{name} logs {text:?}"), PATIENCE, async || {
            Ok(self.log(name)?.contains(text).then_some(()))
        })
        .await
    }

    /// Changes the configuration file. Running services are not affected.
    pub fn reconfigure(&mut self, change: impl FnOnce(&mut RawConfig)) -> anyhow::Result<()> {
        let config = self.stack()?.reconfigure(change)?;
        self.lanes = lane_map(&config.nats)?;
        Ok(())
    }

    /// Starts a service with its configuration overridden.
    pub fn start_service(&mut self, service: &Service<'_>) -> anyhow::Result<()> {
        self.stack()?.start_service(service)
    }

    /// Waits until a service has ended by itself, and returns its exit code.
    pub async fn ends(&mut self, name: &str) -> anyhow::Result<Option<i32>> {
        let mut service = self.stack()?.take(name)?;
        eventually(&format!("{name} ends"), PATIENCE, async || {
            Ok(service.has_ended().then_some(()))
        })
        .await?;
        Ok(service.stop(Duration::ZERO).await?.code())
    }

    /// Kills a service, so that it flushes and releases nothing.
    pub async fn kill(&mut self, name: &str) -> anyhow::Result<()> {
        self.stack()?.take(name)?.kill().await
    }

    /// Takes a service out of the cluster, to be stopped by the test.
    pub fn take(&mut self, name: &str) -> anyhow::Result<Child> {
        self.stack()?.take(name)
    }

    /// Resolves when a service has exited by itself, so that a test fails at once instead of waiting for it.
    pub async fn unexpected_exit(&mut self) -> anyhow::Error {
        loop {
            if let Err(error) = self.check_running() {
                return error;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    fn check_running(&mut self) -> anyhow::Result<()> {
        match self.stack()?.first_ended() {
            Some(name) => bail!("{name} ended although nobody asked it to"),
            None => Ok(()),
        }
    }

    /// Stops everything gracefully and checks the logs.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.check_running()?;
        let stack = self.stack.take().context("the cluster has been stopped")?;
        let checked = match stack.stop().await {
            Ok(()) => self.check_logs(),
            Err(error) => Err(error.context("stop the cluster")),
        };
        if checked.is_err() {
            self.show_logs();
        }
        checked
    }

    fn check_logs(&self) -> anyhow::Result<()> {
        if self.may_say_anything {
            return Ok(());
        }
        let mut unexpected = Vec::new();
        for file in logs::files(self.dir.path())? {
            unexpected.extend(logs::unexpected(&file, &self.allowed)?);
        }
        ensure!(
            unexpected.is_empty(),
            "the logs hold what they should not:\n{}",
            unexpected.join("\n")
        );
        Ok(())
    }

    fn show_logs(&mut self) {
        eprint!("{}", logs::tails(self.dir.path()));
        self.dir.disable_cleanup(true);
    }
}

fn lane_map(raw: &RawNats) -> anyhow::Result<LaneMap> {
    let nats = Nats::try_from(raw.clone()).context("read the section nats")?;
    let settings = nats.settings(Duration::ZERO);
    Ok(LaneMap::new(settings.lanes, &settings.spread_domains))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.stack.is_some() {
            self.show_logs();
        }
    }
}
