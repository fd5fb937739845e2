//! Starts a whole cluster on loopback: NATS, Redis, the simulator, ingest and workers, each as a process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use access::secret::key_sha256;
use anyhow::{Context as _, bail, ensure};
use cli::ServerArgs;
use ingest::config::{ListenerTls, RawApiKey, Tls};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::certificate::own_certificate;
use super::ports::free_ports;
use super::secrets::random_key;
use super::{Child, NatsServer, PostgresServer, RedisServer, disk, secrets, senders};
use crate::config::RawConfig;

/// How long a process may take until it listens. Generous, because the machine may be busy.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than `ingest.drain_deadline`, so that ingest can end calls that stay open.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);
const CONFIG_FILE: &str = "postrider.toml";
/// The DNS records of sending domains, which the simulator serves.
const ZONE_FILE: &str = "senders.zone";
/// The secret that encrypts DKIM keys.
const SECRET_FILE: &str = "secret";

/// The settings of a stack.
pub struct StackOptions {
    /// The program that has the services as commands.
    pub program: PathBuf,
    /// The directory for all data and logs.
    pub dir: PathBuf,
    /// The tenants. Each gets an API key.
    pub tenants: Vec<String>,
    /// The configuration. The addresses of servers are filled in, and connections to loopback are allowed by default.
    pub config: RawConfig,
}

/// A process of the stack.
#[derive(Debug, Clone, Copy)]
pub struct Service<'a> {
    /// Its name, also for its log.
    pub name: &'a str,
    /// The command to run, such as "delivery".
    pub verb: &'a str,
    /// Variables that override the configuration file: `("POSTRIDER__NATS__SYNC", "allow-lazy")`.
    pub environment: &'a [(&'a str, &'a str)],
}

impl<'a> Service<'a> {
    /// A service without overrides.
    pub fn new(name: &'a str, verb: &'a str) -> Self {
        Self { name, verb, environment: &[] }
    }
}

/// A running stack.
pub struct Stack {
    program: PathBuf,
    dir: PathBuf,
    config: RawConfig,
    keys: Vec<String>,
    nats: Vec<NatsServer>,
    redis: RedisServer,
    postgres: Option<PostgresServer>,
    mailsim: Child,
    services: Vec<Child>,
}

/// The simulator's ledger of a stack that is kept in `dir`.
pub(crate) fn ledger_in(dir: &Path) -> PathBuf {
    dir.join("ledger.jsonl")
}

impl Stack {
    /// Starts the servers and the simulator. Ingest and workers are started by the caller.
    pub async fn start(options: StackOptions) -> anyhow::Result<Self> {
        let nats = NatsServer::start(&options.dir.join("nats")).await?;
        Self::start_on(vec![nats], options).await
    }

    /// Like [`Self::start`], with running nats-servers. In a cluster, each stream has a replica on every server.
    pub async fn start_on(nats: Vec<NatsServer>, options: StackOptions) -> anyhow::Result<Self> {
        let StackOptions { program, dir, tenants, mut config } = options;
        let redis = RedisServer::start(&dir.join("redis")).await?;
        let keys: Vec<String> = tenants.iter().map(|_| random_key()).collect();
        config.nats.servers = nats.iter().map(|server| server.url.clone()).collect();
        config.nats.monitors = nats.iter().map(|server| server.monitor.clone()).collect();
        config.nats.replicas = nats.len();
        for server in &nats {
            disk::fit_settings(&mut config.nats, server.max_file())?;
        }
        config.redis.url = redis.url.clone();
        let ports = free_ports(4 + config.ingest.smtp.listeners.len())?;
        let (&[ingest, dns, mx, feedback], smtp) =
            ports.split_first_chunk().context("assign the ports")?;
        config.ingest.listen = ingest.to_string();
        config.ingest.api_keys =
            tenants.into_iter().zip(&keys).map(|(tenant, key)| api_key(tenant, key)).collect();
        prepare_clients(&mut config, smtp, &dir)?;
        config.feedback.listen = feedback.to_string();
        config.mailsim.returns_port = feedback.port();
        config.mailsim.dns_listen = dns.to_string();
        config.mailsim.mx_port = mx.port();
        config.mailsim.ledger = Some(ledger_in(&dir));
        config.mailsim.zone_file = Some(dir.join(ZONE_FILE));
        prepare_domains(&mut config, &dir.join(SECRET_FILE))?;
        config.delivery.dns_servers = vec![dns.to_string()];
        config.delivery.mx_port = mx.port();
        if config.delivery.dialable.is_empty() {
            config.delivery.dialable = vec!["127.0.0.0/8".into()];
        }
        // All processes share the file, so each takes a free port and logs it.
        config.health.listen = "127.0.0.1:0".into();
        write(&config, &dir.join(CONFIG_FILE))?;
        let mut mailsim = spawn(&program, &dir, &Service::new("mailsim", "mailsim"))?;
        wait_for(&mut mailsim, dns).await?;
        Ok(Self {
            program,
            dir,
            config,
            keys,
            nats,
            redis,
            postgres: None,
            mailsim,
            services: Vec::new(),
        })
    }

    /// Changes the configuration file, and returns its new content. Running processes keep the old configuration.
    pub fn reconfigure(
        &mut self,
        change: impl FnOnce(&mut RawConfig),
    ) -> anyhow::Result<&RawConfig> {
        change(&mut self.config);
        write(&self.config, &self.config_file())?;
        Ok(&self.config)
    }

    /// Starts a database for the message log. Services that start later use it.
    pub async fn start_postgres(&mut self) -> anyhow::Result<()> {
        let server = PostgresServer::start(&self.dir.join("postgres")).await?;
        self.reconfigure(|config| config.message_log.url.clone_from(&server.url))?;
        self.postgres = Some(server);
        Ok(())
    }

    /// The database of [`Self::start_postgres`].
    pub fn postgres(&mut self) -> anyhow::Result<&mut PostgresServer> {
        self.postgres.as_mut().context("no PostgreSQL was started")
    }

    /// Starts an ingest service and waits until it answers.
    pub async fn start_ingest(&mut self) -> anyhow::Result<()> {
        let address = self.config.ingest.listen.parse();
        self.start_listening("ingest", address.context("read ingest.listen")?).await
    }

    /// Starts a feedback service and waits until it listens.
    pub async fn start_feedback(&mut self) -> anyhow::Result<()> {
        self.start_listening("feedback", self.feedback_address()?).await
    }

    async fn start_listening(&mut self, verb: &str, address: SocketAddr) -> anyhow::Result<()> {
        let mut service = spawn(&self.program, &self.dir, &Service::new(verb, verb))?;
        let started = wait_for(&mut service, address).await;
        self.services.push(service);
        started.with_context(|| format!("see {}", self.log(verb).display()))
    }

    /// The SMTP address of the feedback service.
    pub fn feedback_address(&self) -> anyhow::Result<SocketAddr> {
        let address = self.config.feedback.listen.parse();
        address.context("read feedback.listen")
    }

    /// Starts a delivery worker with a unique `name`.
    pub fn start_worker(&mut self, name: &str) -> anyhow::Result<()> {
        self.start_service(&Service::new(name, "delivery"))
    }

    /// Starts a service without waiting for it.
    pub fn start_service(&mut self, service: &Service<'_>) -> anyhow::Result<()> {
        let started = spawn(&self.program, &self.dir, service)?;
        self.services.push(started);
        Ok(())
    }

    /// A running service.
    pub fn service(&self, name: &str) -> anyhow::Result<&Child> {
        let found = self.services.iter().find(|child| child.name() == name);
        found.with_context(|| format!("no service {name} runs"))
    }

    /// Takes a service out of the stack, to be killed or stopped by the caller.
    pub fn take(&mut self, name: &str) -> anyhow::Result<Child> {
        let found = self.services.iter().position(|service| service.name() == name);
        Ok(self.services.remove(found.with_context(|| format!("no service {name} runs"))?))
    }

    /// Adds a domain that tenant number `tenant` sends from, and publishes its records in the simulator's DNS.
    pub async fn add_domain(&self, tenant: usize, name: &str) -> anyhow::Result<()> {
        let api_key = self.keys.get(tenant).context("no such tenant")?.clone();
        let server = self.url();
        let client = ServerArgs::new(server, api_key).client()?;
        senders::add_domain(&client, name, &self.dir.join(ZONE_FILE)).await
    }

    /// The zone file with more records for the simulator's DNS.
    pub fn zone_file(&self) -> PathBuf {
        self.dir.join(ZONE_FILE)
    }

    /// The API's URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.config.ingest.listen)
    }

    /// The address of the SMTP listener with this TLS mode.
    pub fn smtp(&self, tls: ListenerTls) -> anyhow::Result<SocketAddr> {
        let mut listeners = self.config.ingest.smtp.listeners.iter();
        let found = listeners.find(|listener| listener.tls == tls);
        let listen = &found.context("there is no such SMTP listener")?.listen;
        listen.parse().context("read ingest.smtp.listeners")
    }

    /// The certificate that clients have to trust.
    pub fn certificate(&self) -> &Path {
        Path::new(&self.config.ingest.tls.certificate)
    }

    /// The API keys, in the order of the tenants.
    pub fn keys(&self) -> &[String] {
        &self.keys
    }

    /// The port of all MX hosts.
    pub fn mx_port(&self) -> u16 {
        self.config.delivery.mx_port
    }

    /// The simulator's ledger.
    pub fn ledger(&self) -> PathBuf {
        ledger_in(&self.dir)
    }

    /// The log of a service.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// The configuration file of the services.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join(CONFIG_FILE)
    }

    /// The nats-servers.
    pub fn nats(&self) -> &[NatsServer] {
        &self.nats
    }

    /// The nats-servers, for tests that kill or restart them.
    pub fn nats_mut(&mut self) -> &mut [NatsServer] {
        &mut self.nats
    }

    /// The redis-server.
    pub fn redis(&self) -> &RedisServer {
        &self.redis
    }

    /// Every process but the simulator.
    pub fn processes(&self) -> impl Iterator<Item = &Child> {
        let nats = self.nats.iter().map(NatsServer::child);
        let postgres = self.postgres.iter().map(PostgresServer::child);
        let servers = nats.chain([self.redis.child()]).chain(postgres);
        servers.chain(&self.services)
    }

    /// The first service that has ended unexpectedly.
    pub fn first_ended(&mut self) -> Option<&str> {
        self.services.iter_mut().find_map(|service| service.has_ended().then_some(service.name()))
    }

    /// Stops the services, then the simulator, then the servers.
    pub async fn stop(self) -> anyhow::Result<()> {
        let mut unclean = Vec::new();
        for service in self.services.into_iter().rev().chain([self.mailsim]) {
            let name = service.name().to_owned();
            let status = service.stop(STOP_TIMEOUT).await?;
            if !status.success() {
                unclean.push(format!("{name} ended with {status}"));
            }
        }
        if let Some(mut postgres) = self.postgres {
            postgres.stop().await?;
        }
        self.redis.stop().await;
        for server in self.nats {
            server.stop().await;
        }
        if unclean.is_empty() { Ok(()) } else { bail!("{}", unclean.join(", ")) }
    }
}

fn write(config: &RawConfig, file: &Path) -> anyhow::Result<()> {
    let text = toml::to_string(config).context("write the configuration")?;
    std::fs::write(file, text).with_context(|| format!("write {}", file.display()))
}

fn spawn(program: &Path, dir: &Path, service: &Service<'_>) -> anyhow::Result<Child> {
    let Service { name, verb, environment } = service;
    let mut command = Command::new(program);
    command.arg("--config").arg(dir.join(CONFIG_FILE)).arg(verb).envs(environment.iter().copied());
    Child::start(name, &mut command, &dir.join(format!("{name}.log")))
}

fn api_key(tenant: String, key: &str) -> RawApiKey {
    RawApiKey { tenant, key: None, key_sha256: Some(key_sha256(key)) }
}

/// Adds a certificate if there is none, and gives each SMTP listener with port 0 one of `ports`.
fn prepare_clients(config: &mut RawConfig, ports: &[SocketAddr], dir: &Path) -> anyhow::Result<()> {
    if config.ingest.tls.certificate.is_empty() {
        let Tls { certificate, key } = own_certificate(dir)?;
        config.ingest.tls.certificate = certificate.to_string_lossy().into_owned();
        config.ingest.tls.key = key.to_string_lossy().into_owned();
    }
    for (listener, port) in config.ingest.smtp.listeners.iter_mut().zip(ports) {
        if listener.listen.ends_with(":0") {
            listener.listen = port.to_string();
        }
    }
    Ok(())
}

/// Fills in what sending domains need and the caller has not set.
fn prepare_domains(config: &mut RawConfig, secret: &Path) -> anyhow::Result<()> {
    let domains = &mut config.domains;
    if domains.spf_include.is_empty() {
        domains.spf_include = senders::SPF_INCLUDE.into();
        domains.return_path_host = senders::RETURN_PATH_HOST.into();
    }
    if domains.secret_file.is_empty() {
        secrets::key_in(secret)?;
        domains.secret_file = secret.to_string_lossy().into_owned();
    }
    Ok(())
}

/// Waits until `process` listens on `address`.
async fn wait_for(process: &mut Child, address: SocketAddr) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    while TcpStream::connect(address).await.is_err() {
        ensure!(!process.has_ended(), "{} ended before it was ready", process.name());
        if tokio::time::Instant::now() > deadline {
            bail!("{} does not listen on {address}", process.name());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
