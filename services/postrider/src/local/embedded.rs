//! `all --embedded`: starts the servers of a single node as child processes.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use access::secret::key_sha256;
use anyhow::{Context as _, anyhow, bail};
use cli::print::print_stderr;
use ingest::config::{Listener, ListenerTls};
use model::{ByteSize, Tenant};
use rustix::fs::{FlockOperation, flock};
use tokio::time::Instant;

use super::certificate::own_certificate;
use super::child::pid_file;
use super::{
    Child, NatsServer, PostgresServer, RedisServer, SupervisedNats, disk, nats, postgres, redis,
    secrets,
};
use crate::config::Config;

/// After this many exits of the servers within [`EXIT_WINDOW`], they are not restarted.
const MAX_EXITS: usize = 5;
const EXIT_WINDOW: Duration = Duration::from_secs(60);

/// The pause before PostgreSQL is restarted. Mail does not need it, so it is restarted any number of times.
const POSTGRES_RESTART_DELAY: Duration = Duration::from_secs(2);

/// How long a start waits for the previous process, which may still be draining.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The address for SMTP submission, if it is free.
const SMTP: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 2525);

/// A running nats-server and redis-server, and a PostgreSQL if there is one.
pub struct Embedded {
    nats: NatsServer,
    redis: RedisServer,
    postgres: Option<PostgresServer>,
    dir: PathBuf,
    api_key: Option<String>,
    /// Lines for the user: the generated keys, the SMTP port and the certificate.
    access: String,
    /// Locked while this process runs. No child inherits it.
    _lock: File,
}

impl Embedded {
    /// Starts the servers with their data in `dir`, and points `config` at them. Generates the keys and the certificate
    /// that the configuration lacks, and keeps them in `dir`.
    pub async fn start(dir: &Path, config: &mut Config) -> anyhow::Result<Self> {
        let lock = lock(dir).await?;
        for file in ["api-key", "admin-key", "secret", "nats-url"] {
            disk::restrict_to_owner(&dir.join(file))?;
        }
        let nats = dir.join("nats");
        let redis = dir.join("redis");
        Child::stop_orphan("nats-server", &nats.join(nats::LOG)).await?;
        Child::stop_orphan("redis-server", &redis.join(redis::LOG)).await?;
        let log_bytes = disk::log_bytes(disk::max_file(dir)?);
        let (nats, redis, postgres) = tokio::try_join!(
            NatsServer::start_with_password(&nats),
            RedisServer::start(&redis),
            start_postgres(dir.join("postgres"), log_bytes, config),
        )?;
        config.nats.set_server(&nats.url, &nats.monitor);
        // For `postrider unread`, and for the tools of NATS.
        secrets::write(&dir.join("nats-url"), &nats.url)?;
        config.nats.fit(|events| disk::fit(events, nats.max_file()));
        config.redis.url = redis.url.clone();
        config.health.disks.push(dir.to_owned());
        let secret = dir.join("secret");
        secrets::key_in(&secret)?;
        config.domains.fill_in_secret(secret);
        let mut access = String::new();
        let api_key = add_api_key(dir, config, &mut access)?;
        add_admin_key(dir, config, &mut access)?;
        add_smtp(dir, config, &mut access)?;
        Ok(Self { nats, redis, postgres, dir: dir.to_owned(), api_key, access, _lock: lock })
    }

    /// Prints [`Self::access`].
    pub(crate) fn print_access(&self) {
        if !self.access.is_empty() {
            print_stderr(self.access.trim_end());
        }
    }

    /// One line for each key, port and certificate that was added to the configuration. Names files, never secrets.
    pub(super) fn access(&self) -> &str {
        &self.access
    }

    /// The data directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The generated API key; `None` if the configuration has its own keys.
    pub(super) fn api_key(&self) -> Option<&str> {
        self.api_key.as_deref()
    }

    /// Restarts a server when it exits, and NATS after its disk was full. Returns an error if servers exit too often.
    pub async fn supervise(&mut self) -> anyhow::Error {
        let dir = self.dir.join("nats");
        let pid_file = pid_file(&dir.join(nats::LOG));
        let supervised = SupervisedNats { dir, pid_file, monitor: self.nats.monitor.clone() };
        tokio::select! {
            never = supervised.restart_after_full_disk() => match never {},
            error = supervise_queue(&mut self.nats, &mut self.redis, &self.dir) => error,
            never = supervise_postgres(self.postgres.as_mut()) => match never {},
        }
    }

    /// Stops the servers cleanly.
    pub async fn stop(self) {
        if let Some(mut postgres) = self.postgres
            && let Err(error) = postgres.stop().await
        {
            tracing::warn!(error = format!("{error:#}"), "postgres not stopped cleanly");
        }
        self.nats.stop().await;
        self.redis.stop().await;
    }
}

/// Restarts NATS or Redis when it exits. Returns an error if that happens too often.
async fn supervise_queue(
    nats: &mut NatsServer,
    redis: &mut RedisServer,
    dir: &Path,
) -> anyhow::Error {
    let mut exits = Vec::new();
    loop {
        let (log, status) = tokio::select! {
            status = nats.ended() => (dir.join("nats").join(nats::LOG), status),
            status = redis.ended() => (dir.join("redis").join(redis::LOG), status),
        };
        let log = log.display();
        let status = status.map_or_else(|error| format!("{error:#}"), |status| status.to_string());
        exits.retain(|exit: &Instant| exit.elapsed() < EXIT_WINDOW);
        exits.push(Instant::now());
        if exits.len() >= MAX_EXITS {
            return anyhow!("a server keeps exiting ({status}); see {log}");
        }
        tracing::warn!(%log, status, "server exited, restarting it");
        if let Err(error) = start_again(nats, redis).await {
            let error = format!("{error:#}");
            tracing::warn!(error, "server not started, trying again");
        }
    }
}

async fn start_again(nats: &mut NatsServer, redis: &mut RedisServer) -> anyhow::Result<()> {
    if nats.has_ended() {
        nats.start_again().await?;
    }
    if redis.has_ended() {
        redis.start_again().await?;
    }
    Ok(())
}

/// Starts a database for the message log, unless the configuration names one. Mail does not need it, so a database that
/// is not installed or does not start is no error. If it has data, it is treated as unavailable rather than absent, so
/// that an erasure does not report that there is nothing to erase.
async fn start_postgres(
    dir: PathBuf,
    max_bytes: ByteSize,
    config: &mut Config,
) -> anyhow::Result<Option<PostgresServer>> {
    let starting = async {
        Child::stop_orphan("postgres", &dir.join(postgres::LOG)).await?;
        match config.message_log {
            Some(_) => Ok(None),
            None => PostgresServer::start_durable(&dir).await.map(Some),
        }
    };
    let server = starting.await.unwrap_or_else(|error| {
        let error = format!("{error:#}");
        tracing::warn!(error, "postgres not started, running without the message log");
        None
    });
    let data = dir.join(postgres::DATA);
    if let Some(server) = &server {
        config.use_database(&server.url, max_bytes)?;
    } else if config.message_log.is_none() && postgres::version_of(&data).is_some() {
        // If the path is too long for a socket, any address at which nothing answers will do.
        let url = postgres::url(&std::path::absolute(data)?);
        let url = url.or_else(|_| postgres::url(Path::new("/nonexistent")))?;
        config.use_database(&url, max_bytes)?;
    }
    Ok(server)
}

async fn supervise_postgres(server: Option<&mut PostgresServer>) -> Infallible {
    let Some(server) = server else {
        return std::future::pending().await;
    };
    loop {
        let status = server.ended().await.ok().map(|status| status.to_string());
        tracing::warn!(status, "postgres exited, restarting it");
        tokio::time::sleep(POSTGRES_RESTART_DELAY).await;
        if let Err(error) = server.start_again().await {
            let error = format!("{error:#}");
            tracing::warn!(error, "server not started, trying again");
        }
    }
}

/// Adds a key for the tenant "default" if the configuration has no API key, and returns it.
fn add_api_key(
    dir: &Path,
    config: &mut Config,
    access: &mut String,
) -> anyhow::Result<Option<String>> {
    if !config.ingest.api_keys.is_empty() {
        return Ok(None);
    }
    let file = dir.join("api-key");
    let key = secrets::key_in(&file)?;
    let file = file.display();
    let tenant: Tenant = "default".parse().context("name the tenant")?;
    config.ingest.allow(&key, tenant).map_err(|problem| {
        anyhow!("the API key in {file} cannot be used: {problem}; delete the file to get a new key")
    })?;
    writeln!(access, "  API key      {file} (tenant \"default\")")?;
    Ok(Some(key))
}

/// Adds an admin key if the configuration has none.
fn add_admin_key(dir: &Path, config: &mut Config, access: &mut String) -> anyhow::Result<()> {
    if !config.ingest.admin_keys.is_empty() {
        return Ok(());
    }
    let file = dir.join("admin-key");
    let section = ingest::config::RawConfig {
        admin_key_sha256: Some(key_sha256(&secrets::key_in(&file)?)),
        ..Default::default()
    };
    config.ingest.admin_keys = ingest::config::Config::try_from(section)?.admin_keys;
    writeln!(access, "  Admin key    {}", file.display())?;
    Ok(())
}

/// Adds a certificate and an SMTP listener if the configuration has none.
fn add_smtp(dir: &Path, config: &mut Config, access: &mut String) -> anyhow::Result<()> {
    let listeners = &mut config.ingest.smtp.listeners;
    if listeners.is_empty() {
        // Falls back to a free port, so that several instances can run.
        let found = TcpListener::bind(SMTP).or_else(|_| TcpListener::bind((SMTP.0, 0)));
        let listen = found.and_then(|found| found.local_addr());
        let listen = listen.context("find a port for SMTP")?;
        let tls = ListenerTls::Starttls;
        listeners.push(Listener { listen, tls });
        writeln!(access, "  SMTP         {listen}, STARTTLS; user: the tenant, password: its key")?;
    }
    if config.ingest.tls.is_none() {
        let tls = own_certificate(dir)?;
        writeln!(access, "  Certificate  {} (self-signed)", tls.certificate.display())?;
        config.ingest.tls = Some(tls);
    }
    Ok(())
}

/// Locks `dir` for this process, until the returned file is dropped.
async fn lock(dir: &Path) -> anyhow::Result<File> {
    std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    let path = dir.join("lock");
    let file = File::options().create(true).append(true).open(&path);
    let file = file.with_context(|| format!("open {}", path.display()))?;
    let started = Instant::now();
    while flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        if started.elapsed() > LOCK_TIMEOUT {
            bail!(
                "another postrider is still running with its data in {}; stop it first, or choose another --data-dir",
                dir.display()
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_start_waits_for_the_previous_process_until_a_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let before = lock(dir.path()).await.unwrap();
        let refused = lock(dir.path()).await.unwrap_err().to_string();
        assert!(refused.contains("another postrider is still running"), "{refused}");
        let drained = async {
            tokio::time::sleep(LOCK_TIMEOUT / 2).await;
            drop(before);
        };
        let (next, ()) = tokio::join!(lock(dir.path()), drained);
        next.unwrap();
    }
}
