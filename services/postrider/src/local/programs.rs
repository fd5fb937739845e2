//! Finds the servers' programs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

/// The directory where `make tools` puts programs, relative to the checkout.
const TOOLS: &str = ".tools/bin";
/// The oldest supported nats-server.
const MIN_NATS_VERSION: (u32, u32) = (2, 14);
/// The oldest supported major version of PostgreSQL.
const MIN_POSTGRES_VERSION: u32 = 15;
/// Debian and Red Hat keep each version of PostgreSQL in a directory below these, and not on the `PATH`.
const POSTGRES_HOMES: [&str; 2] = ["/usr/lib/postgresql", "/usr"];

/// The places to look in, besides the `PATH` and the variable that names the program.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Search {
    /// The tools of a checkout that contains the working directory or this program.
    Checkout,
    /// The directory of this program, and that of its package. A system service must not depend on a checkout.
    Installed,
}

impl Search {
    fn directories(self) -> Vec<PathBuf> {
        let program = std::env::current_exe().ok();
        match self {
            Self::Checkout => {
                let starts = [std::env::current_dir().ok(), program];
                let folders = starts.iter().flatten().flat_map(|start| start.ancestors());
                folders.map(|folder| folder.join(TOOLS)).collect()
            }
            Self::Installed => {
                let own = program.as_deref().and_then(Path::parent);
                let of_package =
                    own.and_then(Path::parent).map(|prefix| prefix.join("lib/postrider"));
                of_package.into_iter().chain(own.map(Path::to_owned)).collect()
            }
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Checkout => "run `make tools`",
            Self::Installed => "install one in /usr/local/bin (`make tools` downloads it)",
        }
    }
}

/// The first nats-server that is new enough.
pub(crate) fn nats_server(search: Search) -> anyhow::Result<PathBuf> {
    let mut too_old = Vec::new();
    for path in candidates("nats-server", "POSTRIDER_NATS_SERVER", search) {
        let version = nats_version(&path)?;
        if version >= MIN_NATS_VERSION {
            return Ok(path);
        }
        too_old.push(format!("{} is {}.{}", path.display(), version.0, version.1));
    }
    let (major, minor) = MIN_NATS_VERSION;
    let found = if too_old.is_empty() { "found none".to_owned() } else { too_old.join(", ") };
    bail!(
        "no nats-server {major}.{minor} or newer ({found}); {}, or set POSTRIDER_NATS_SERVER to one",
        search.remedy()
    )
}

/// The first redis-server.
pub(crate) fn redis_server(search: Search) -> anyhow::Result<PathBuf> {
    let mut found = candidates("redis-server", "POSTRIDER_REDIS_SERVER", search).into_iter();
    found
        .next()
        .context("no redis-server found; run `make tools`, or set POSTRIDER_REDIS_SERVER to one")
}

/// The directory with the programs of PostgreSQL: of the major version `wanted`, or else of the newest.
pub(crate) fn postgres(wanted: Option<u32>, search: Search) -> anyhow::Result<PathBuf> {
    const VARIABLE: &str = "POSTRIDER_POSTGRES";
    let servers = match runtime::environment(VARIABLE) {
        Some(named) => vec![PathBuf::from(named)],
        None => {
            let homes = POSTGRES_HOMES.iter().flat_map(std::fs::read_dir);
            let packaged = homes.flatten().flatten();
            let packaged = packaged.map(|version| version.path().join("bin/postgres"));
            let found = candidates("postgres", VARIABLE, search);
            found.into_iter().chain(packaged).collect()
        }
    };
    let found = servers.iter().filter_map(|server| {
        let server = server.canonicalize().ok()?;
        Some((postgres_version(&server)?, server.parent()?.to_owned()))
    });
    let mut usable = found.filter(|(version, _)| *version >= MIN_POSTGRES_VERSION);
    let (_, programs) = match wanted {
        Some(wanted) => usable.find(|(version, _)| *version == wanted).with_context(|| {
            format!(
                "the database was created by PostgreSQL {wanted}, and no other version can read it; install that \
                 version, or set {VARIABLE} to its program `postgres`"
            )
        })?,
        None => usable.max().with_context(|| {
            format!(
                "no PostgreSQL {MIN_POSTGRES_VERSION} or newer found; install the package postgresql, or set \
                 {VARIABLE} to the program `postgres`"
            )
        })?,
    };
    Ok(programs)
}

/// The major version of a PostgreSQL server: it prints "postgres (PostgreSQL) 15.8 (Debian 15.8-1)".
fn postgres_version(path: &Path) -> Option<u32> {
    let printed = Command::new(path).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&printed.stdout);
    let mut numbers = text.split(|c: char| !c.is_ascii_digit());
    numbers.find_map(|number| number.parse().ok())
}

/// The existing files for a program: the one that `variable` names, those of `search`, and those on the `PATH`.
fn candidates(name: &str, variable: &str, search: Search) -> Vec<PathBuf> {
    let named = runtime::environment(variable).map(PathBuf::from);
    let path = runtime::environment("PATH").unwrap_or_default();
    let folders = search.directories().into_iter().chain(std::env::split_paths(&path));
    named
        .into_iter()
        .chain(folders.map(|folder| folder.join(name)))
        .filter(|path| path.is_file())
        .collect()
}

/// Major and minor version of a nats-server: it prints "nats-server: v2.15.1".
fn nats_version(path: &Path) -> anyhow::Result<(u32, u32)> {
    let printed = Command::new(path).arg("--version").output();
    let printed = printed.with_context(|| format!("run {} --version", path.display()))?;
    let text = String::from_utf8_lossy(&printed.stdout);
    let version = text.trim().rsplit('v').next().unwrap_or_default();
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    Ok((numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)))
}
