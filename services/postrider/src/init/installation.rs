//! Detects an installation that `init` has set up, and provides remedies that are specific to it (ADR 95).

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use records::problems::kinds::{self, Kind};

use super::compose::COMPOSE;
use super::machine::{NATS_DIR, POSTGRES_DIR, REDIS_DIR};
use super::plan::{ADMIN_KEY, NATS_CONFIG};
use super::units::NATS_PID_FILE;
use crate::config::Config;
use crate::local::{SupervisedNats, nats, postgres, redis};

/// The kinds of problems that mean that a program of the installation does not run, or keeps crashing.
const PROGRAM_FAILURES: [(&Kind, Program); 10] = [
    (&kinds::NATS_DOWN, Program::Nats),
    (&kinds::QUEUE_UNAVAILABLE, Program::Nats),
    (&kinds::REDIS_DOWN, Program::Redis),
    (&kinds::LOG_DOWN, Program::Postgres),
    (&kinds::NO_WORKER, Program::Postrider),
    (&kinds::WORKER_FROZEN, Program::Postrider),
    (&kinds::NO_FEEDBACK, Program::Postrider),
    (&kinds::NO_EVENTS_SERVICE, Program::Postrider),
    (&kinds::PROCESS_RESTARTS, Program::Postrider),
    (&kinds::GUARD_STOPPED, Program::Postrider),
];

/// An installation that `init` has set up.
#[derive(Debug, Clone)]
pub(crate) struct Installation {
    pub(crate) config_file: PathBuf,
    pub(super) manager: ServiceManager,
}

/// The service manager that runs the programs.
#[derive(Debug, Clone)]
pub(super) enum ServiceManager {
    Systemd { data_dir: PathBuf },
    Compose,
}

/// A program with its own unit or container.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Program {
    Postrider,
    Nats,
    Redis,
    Postgres,
}

impl Installation {
    /// The installation of `config_file`, if the other files of `init` are beside it.
    pub(crate) fn of(config_file: &Path) -> Option<Self> {
        let beside = |name| config_file.with_file_name(name);
        beside(ADMIN_KEY).exists().then_some(())?;
        let manager = if beside(COMPOSE).exists() {
            ServiceManager::Compose
        } else {
            let nats_dir = nats::dir_in(&std::fs::read_to_string(beside(NATS_CONFIG)).ok()?)?;
            ServiceManager::Systemd { data_dir: nats_dir.parent()?.to_owned() }
        };
        Some(Self { config_file: config_file.to_owned(), manager })
    }

    /// The id of the user who runs the services. An editor may have changed the owner of a file, but not that of the queue.
    pub(crate) fn service_uid(&self) -> Option<u32> {
        match &self.manager {
            ServiceManager::Systemd { data_dir } => {
                Some(data_dir.join(NATS_DIR).metadata().ok()?.uid())
            }
            ServiceManager::Compose => Some(super::compose::UID),
        }
    }
}

impl Program {
    /// What to do if it does not run. `None` if `init` has not set it up.
    pub(crate) fn remedy(self, config: &Config) -> Option<String> {
        let (unit, container) = match self {
            Self::Postrider => ("postrider", "postrider"),
            Self::Nats => ("postrider-nats", "nats"),
            Self::Redis => ("postrider-redis", "redis"),
            Self::Postgres => ("postrider-postgres", "postgres"),
        };
        let ServiceManager::Systemd { data_dir } = &config.installation.as_ref()?.manager else {
            return Some(format!(
                "Find the cause with `docker compose logs {container}`, and then run `docker compose restart {container}`."
            ));
        };
        let hint = match self {
            Self::Postrider | Self::Nats => String::new(),
            Self::Redis => {
                let dir = data_dir.join(REDIS_DIR);
                config.redis.url.starts_with(&redis::url(&dir).ok()?).then_some(())?;
                format!(
                    " If its data is damaged, empty {} first: that loses no mail.",
                    dir.display()
                )
            }
            Self::Postgres => {
                let url = postgres::url(&data_dir.join(POSTGRES_DIR).join(postgres::DATA)).ok()?;
                (config.database_url() == url).then_some(())?;
                " If its programs are missing, install the same major version of PostgreSQL again."
                    .to_owned()
            }
        };
        Some(format!(
            "Find the cause with `sudo journalctl -u {unit} -n 30`, and then run `sudo systemctl restart {unit}`.{hint}"
        ))
    }
}

/// The remedies that fit the installation of `config` better than those of their kinds.
pub(crate) fn remedies(config: &Config) -> Vec<(&'static Kind, String)> {
    PROGRAM_FAILURES
        .into_iter()
        .filter_map(|(kind, program)| Some((kind, program.remedy(config)?)))
        .collect()
}

/// The nats-server of the installation of `config`, if systemd runs it.
pub(crate) fn supervised_nats(config: &Config) -> Option<SupervisedNats> {
    let ServiceManager::Systemd { data_dir } = &config.installation.as_ref()?.manager else {
        return None;
    };
    let monitor = config.nats.monitors().first()?.clone();
    Some(SupervisedNats { dir: data_dir.join(NATS_DIR), pid_file: NATS_PID_FILE.into(), monitor })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedies_name_only_the_units_that_the_installation_has() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let remedy = |program: Program| {
            program.remedy(&Config::load(Some(&dir.path().join("postrider.toml"))).unwrap())
        };
        let url = redis::url(Path::new("/srv/mail/redis")).unwrap();
        write(
            "postrider.toml",
            &format!("redis.url = \"{url}?pass=x\"\nmessage_log.url = \"postgres://db/log\""),
        );
        assert_eq!(remedy(Program::Nats), None);

        write(ADMIN_KEY, "");
        write(NATS_CONFIG, r#"store_dir: "/srv/mail/nats/jetstream""#);
        let of_redis = remedy(Program::Redis).unwrap();
        assert!(
            of_redis.contains("journalctl -u postrider-redis")
                && of_redis.contains("/srv/mail/redis")
        );
        assert_eq!(remedy(Program::Postgres), None);
        let config = Config::load(Some(&dir.path().join("postrider.toml"))).unwrap();
        assert!(remedies(&config).iter().any(|(kind, _)| kind.name == "process_restarts"));

        write(COMPOSE, "");
        assert!(remedy(Program::Nats).unwrap().contains("docker compose logs nats"));
    }
}
