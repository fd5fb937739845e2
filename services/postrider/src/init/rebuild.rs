//! Makes an installation of `init` again from the files in its backup, for `postrider restore`.
//!
//! Replaces no file. The units are written anew, because this machine may have its programs elsewhere.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use api::internal::BackupFile;
use cli::print::{print, print_stderr};

use super::compose::{self, COMPOSE};
use super::database::Database;
use super::files::{self, Access};
use super::machine::{Machine, POSTGRES_DIR, create_unshared, plain_path, uid_of};
use super::plan::{NATS_CONFIG, Place};
use super::{Refusal, Units, start, units, with_exit_code};
use crate::config::Config;
use crate::local::{disk, nats, postgres};

/// The state of the machine afterwards.
pub(crate) enum Rebuilt {
    /// The servers of this configuration run, and Postrider does not.
    Running(Box<Config>),
    /// Only the files are there. Compose starts the servers.
    ForCompose,
}

/// Writes `files`, among which is `config_file`, and starts the servers.
pub(crate) fn run(
    config_file: &Path,
    files: &[BackupFile],
    units: &Units,
) -> anyhow::Result<Rebuilt> {
    rebuild(config_file, files, units).map_err(with_exit_code)
}

fn rebuild(config_file: &Path, files: &[BackupFile], flags: &Units) -> anyhow::Result<Rebuilt> {
    let config_dir = config_file.parent().unwrap_or(config_file);
    let beside = |name| files.iter().find(|file| Path::new(&file.path) == config_dir.join(name));
    let nats_config = beside(NATS_CONFIG).map(|file| String::from_utf8_lossy(&file.content));
    let nats_dir = nats_config.as_deref().and_then(nats::dir_in).ok_or_else(|| {
        let problem = "this backup is not from a machine that `postrider init` has set up. Start empty servers, and \
                       name their configuration with --config";
        Refusal(problem.to_owned())
    })?;
    let is_compose = beside(COMPOSE).is_some();
    let uid = if is_compose { compose::UID } else { uid_of(&flags.user)? };
    create_unshared("the directory of the configuration", config_dir)?;
    files.iter().try_for_each(|file| put_back(file, uid))?;
    if is_compose {
        return Ok(Rebuilt::ForCompose);
    }
    let config = Config::load(Some(config_file)).context("read the restored configuration")?;
    let data_dir = plain_path("the directory of the data", nats_dir.parent().unwrap_or(&nats_dir))?;
    let backup_dir = config.backup.directory.clone().unwrap_or_else(|| data_dir.join("backups"));
    let database = database(&config, &data_dir.join(POSTGRES_DIR), uid)?;
    let machine =
        Machine::new(flags, Place::new(config_dir, &backup_dir, uid)?, data_dir, database)?;
    machine.create_directories()?;
    let storage = machine.place.storage(&machine.nats_dir())?;
    let units = units::all(&machine, storage)?;
    for unit in units.iter().filter(|unit| unit.is_new()) {
        print(format!("{:<9} {}", unit.write()?, unit.path.display()))?;
    }
    if disk::max_file(&machine.nats_dir())? < storage {
        print_stderr(format!(
            "warning: this disk is smaller than the old one; lower max_file_store in {}, and the limits in {}",
            machine.place.file(NATS_CONFIG).display(),
            config_file.display()
        ));
    }
    if let Some(address) =
        config.delivery.source_address.filter(|it| UdpSocket::bind((*it, 0)).is_err())
    {
        print_stderr(format!(
            "warning: this machine does not have the address {address}, so no mail would leave. Change \
             delivery.source_address in {}, and the A, SPF and PTR records of the host name",
            config_file.display()
        ));
    }
    start::only_servers(&units)?;
    Ok(Rebuilt::Running(Box::new(config)))
}

fn put_back(file: &BackupFile, uid: u32) -> anyhow::Result<()> {
    let path = PathBuf::from(&file.path);
    if path.exists() {
        return print(format!("kept      {}", path.display()));
    }
    let access = match (file.is_public, file.is_for_services) {
        (true, _) => Access::Everybody,
        (false, true) => Access::Service(uid),
        (false, false) => Access::Operator,
    };
    let dir = path.with_file_name("");
    std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    files::write_atomically(&path, access, &file.content)?;
    print(format!("restored  {}", path.display()))
}

/// The database that `config` names: the installation's own in `dir`, or one that needs no unit.
fn database(config: &Config, dir: &Path, uid: u32) -> anyhow::Result<Database> {
    if postgres::url(&dir.join(postgres::DATA)).ok().as_deref() != Some(config.database_url()) {
        return Ok(Database::Missing(None));
    }
    match Database::own(dir, uid)? {
        Database::Missing(reason) => Err(Refusal(reason.unwrap_or_default()).into()),
        own => Ok(own),
    }
}
