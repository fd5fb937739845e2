//! The content of every file of the installation. Reads the existing secrets, and writes nothing.

use std::net::{Ipv4Addr, SocketAddr};

use access::secret::key_sha256;
use anyhow::{Context as _, ensure};
use model::ByteSize;

use super::answers::Answers;
use super::files::{self, Access, File};
use super::machine::Machine;
use super::{Ports, Refusal, units};
use crate::config::{Config, RawConfig, RawNats};
use crate::local::secrets::random_key;
use crate::local::{certificate, disk, nats, redis};

pub(super) const CONFIG: &str = "postrider.toml";
pub(super) const NATS_CONFIG: &str = "nats.conf";
pub(super) const REDIS_CONFIG: &str = "redis.conf";
pub(super) const ADMIN_KEY: &str = "admin-key";
pub(super) const API_KEY: &str = "api-key";
pub(super) const SECRET: &str = "secret";

/// The storage limit is a multiple of this, so that the limits derived from it are whole MiB.
const STORAGE_STEP: u64 = 10 << 20;

/// The files that are never replaced.
struct Secrets {
    secret: File,
    admin_key: File,
    api_key: File,
    nats_password: File,
    redis_password: File,
    tls_key: File,
    certificate: File,
}

/// All files, in the order of writing: a file comes after those that it refers to.
pub(super) fn files(
    answers: &Answers,
    ports: &Ports,
    machine: &Machine,
) -> anyhow::Result<Vec<File>> {
    let secrets = Secrets::load(answers, machine)?;
    let storage = storage(machine)?;
    let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let nats = nats::Standalone {
        dir: machine.nats_dir(),
        listen: loopback(ports.nats_port),
        monitor: loopback(ports.nats_monitor_port),
        max_file: storage,
        password: secrets.nats_password.text.clone(),
    };
    let redis = redis::configuration(&machine.redis_dir(), &secrets.redis_password.text);
    let config = configuration(answers, ports, machine, &nats, &secrets)?;
    let service = Access::Service(machine.uid);
    let mut files = secrets.into_files();
    for (name, text) in
        [(NATS_CONFIG, nats.configuration()), (REDIS_CONFIG, redis), (CONFIG, config)]
    {
        files.push(File::new(machine.config_file(name), service, &text)?);
    }
    for (name, text) in units::all(machine, storage) {
        let path = machine.unit_dir.join(name);
        files.push(File::new(path, Access::Everybody, &text)?);
    }
    Ok(files)
}

impl Secrets {
    /// Reads the existing secrets, and generates the others.
    fn load(answers: &Answers, machine: &Machine) -> anyhow::Result<Self> {
        let load = |name, access, new: &str| File::secret(machine.config_file(name), access, new);
        let service = Access::Service(machine.uid);
        let tls = certificate::self_signed(&[answers.hostname.as_str()])?;
        // The services know only the hashes of the two keys.
        let secrets = Self {
            secret: load(SECRET, service, &random_key())?,
            admin_key: load(ADMIN_KEY, Access::Operator, &random_key())?,
            api_key: load(API_KEY, Access::Operator, &random_key())?,
            nats_password: load("nats-password", Access::Operator, &random_key())?,
            redis_password: load("redis-password", Access::Operator, &random_key())?,
            tls_key: load("certificate.key", service, &tls.key)?,
            certificate: load("certificate.pem", Access::Everybody, &tls.certificate)?,
        };
        for password in [&secrets.nats_password, &secrets.redis_password] {
            // Passwords go unquoted into URLs and into the servers' files.
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            ensure!(
                password.text.chars().all(is_plain),
                Refusal(format!(
                    "the password in {} may have only letters, digits and - . _; change it, or remove the file for a \
                     random one",
                    password.path.display()
                ))
            );
        }
        let (key, certificate) = (&secrets.tls_key, &secrets.certificate);
        ensure!(
            key.is_new() == certificate.is_new(),
            Refusal(format!(
                "only one of {} and {} exists; add the other, or remove both for a self-signed certificate",
                key.path.display(),
                certificate.path.display()
            ))
        );
        let config = machine.config_file(CONFIG);
        ensure!(
            !secrets.secret.is_new() || !config.exists(),
            Refusal(format!(
                "{} is missing, and a new secret cannot decrypt existing DKIM keys; restore it from your backup, or \
                 remove {} to start over",
                secrets.secret.path.display(),
                config.display()
            ))
        );
        Ok(secrets)
    }

    fn into_files(self) -> Vec<File> {
        vec![
            self.secret,
            self.admin_key,
            self.api_key,
            self.nats_password,
            self.redis_password,
            self.tls_key,
            self.certificate,
        ]
    }
}

/// The storage limit of NATS. A later run keeps the first run's value, although the free space has changed.
fn storage(machine: &Machine) -> anyhow::Result<ByteSize> {
    let existing = files::read(&machine.config_file(NATS_CONFIG))?;
    if let Some(size) = existing.as_deref().and_then(nats::max_file_in) {
        return Ok(size);
    }
    let ByteSize(available) = disk::max_file(&machine.nats_dir())?;
    Ok(ByteSize(available - available % STORAGE_STEP))
}

/// The text of `postrider.toml`. It passes the checks that the services make at start.
fn configuration(
    answers: &Answers,
    ports: &Ports,
    machine: &Machine,
    nats: &nats::Standalone,
    secrets: &Secrets,
) -> anyhow::Result<String> {
    let mut limits = RawNats::default();
    disk::fit_settings(&mut limits, nats.max_file)?;
    let disks = [machine.nats_dir(), machine.redis_dir()].into_iter().chain(machine.postgres_dir());
    let text = format!(
        include_str!("postrider.toml.in"),
        hostname = answers.hostname,
        disks = toml::Value::from(Vec::from_iter(disks.map(|dir| dir.display().to_string()))),
        domain = answers.domain,
        contacts = String::from_iter(
            answers.contact.iter().map(|it| toml::Value::from(it.to_string()).to_string())
        ),
        nats_url = nats.url(),
        nats_monitor = nats.monitor,
        event_bytes = limits.event_bytes,
        redis_url = redis::url(&machine.redis_dir())?,
        redis_password = secrets.redis_password.text,
        database_url = toml::Value::from(machine.database.url()?),
        log_bytes = disk::log_bytes(nats.max_file),
        secret_file = secrets.secret.path.display(),
        admin_key_sha256 = key_sha256(&secrets.admin_key.text),
        api_key_sha256 = key_sha256(&secrets.api_key.text),
        certificate = secrets.certificate.path.display(),
        tls_key = secrets.tls_key.path.display(),
        smtp_listen = ports.smtp_listen,
        feedback_listen = ports.feedback_listen,
        source_address = machine.source_address.map(|ip| ip.to_string()).unwrap_or_default(),
    );
    let raw: RawConfig = toml::from_str(&text).context("read the new configuration")?;
    Config::try_from(raw)
        .map_err(|error| Refusal(format!("the configuration would not be valid:\n{error}")))?;
    Ok(text)
}
