//! Starts a redis-server, on a socket in its directory. It keeps its data on disk, so idempotency keys survive a
//! restart. A power cut can lose the last second.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;

use super::child::Child;
use super::disk;
use super::programs::{self, Search};

/// Long, because the server loads its data before it is ready.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest path a socket can have (sockaddr_un).
pub(super) const SOCKET_PATH_LIMIT: usize = 107;
/// The log file, relative to the server's directory.
pub(super) const LOG: &str = "redis.log";
/// The index of the append-only files, relative to the server's directory.
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

/// The settings of every server: a private socket instead of a port, an append-only file, and no eviction.
const SETTINGS: [(&str, &str); 8] = [
    ("port", "0"),
    ("unixsocketperm", "600"),
    ("appendonly", "yes"),
    ("appendfsync", "everysec"),
    ("save", ""),
    ("maxmemory-policy", "noeviction"),
    // Redis rewrites its file whenever the size has doubled. With the defaults (from 64 MB, compressed), this takes
    // half of its CPU time in a cluster that has sent 100,000 messages.
    ("auto-aof-rewrite-min-size", "512mb"),
    ("rdbcompression", "no"),
];

/// A running redis-server.
#[derive(Debug)]
pub struct RedisServer {
    child: Child,
    dir: PathBuf,
    /// The URL for clients: `redis+unix://path`.
    pub url: String,
}

impl RedisServer {
    /// Starts a server with its data and its socket in `dir`.
    pub async fn start(dir: &Path) -> anyhow::Result<Self> {
        let dir = disk::private(dir)?;
        Ok(Self { url: url(&dir)?, child: launch(&dir).await?, dir })
    }

    /// Restarts the server after it has exited, with the same data and socket.
    pub(crate) async fn start_again(&mut self) -> anyhow::Result<()> {
        self.child = launch(&self.dir).await?;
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

    /// The process.
    pub fn child(&self) -> &Child {
        &self.child
    }

    /// Stops the server cleanly.
    pub async fn stop(self) {
        if let Err(error) = self.child.stop(STOP_TIMEOUT).await {
            tracing::warn!(error = format!("{error:#}"), "redis-server not stopped cleanly");
        }
    }

    /// Kills the server.
    pub async fn kill(self) -> anyhow::Result<()> {
        self.child.kill().await
    }
}

/// The URL of a server whose directory is `dir`. Fails if the path is too long for a socket.
pub(crate) fn url(dir: &Path) -> anyhow::Result<String> {
    let socket = socket(dir);
    ensure!(
        socket.as_os_str().len() <= SOCKET_PATH_LIMIT,
        "{} is too long for a socket; use a directory with a shorter path",
        socket.display()
    );
    Ok(format!("redis+unix://{}", socket.display()))
}

/// The configuration file of a server with its data and its socket in `dir`.
pub(crate) fn configuration(dir: &Path, password: &str) -> String {
    let socket = socket(dir).display().to_string();
    let dir = dir.display().to_string();
    let own = [("dir", &*dir), ("unixsocket", &*socket), ("requirepass", password)];
    let settings = own.into_iter().chain(SETTINGS);
    settings.map(|(name, value)| format!("{name} \"{value}\"\n")).collect()
}

fn socket(dir: &Path) -> PathBuf {
    dir.join("redis.sock")
}

/// Starts a server and waits until it is ready. Repairs its data once if it is unreadable, as after a power cut.
async fn launch(dir: &Path) -> anyhow::Result<Child> {
    let mut child = spawn(dir).await?;
    if !is_ready(dir, &mut child).await && child.has_ended() && dir.join(MANIFEST).exists() {
        repair(dir).await?;
        child = spawn(dir).await?;
    }
    let log = dir.join(LOG);
    ensure!(is_ready(dir, &mut child).await, "redis-server did not start; see {}", log.display());
    Ok(child)
}

async fn spawn(dir: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new(programs::redis_server(Search::Checkout)?);
    for (name, value) in SETTINGS {
        command.arg(format!("--{name}")).arg(value);
    }
    command.arg("--unixsocket").arg(socket(dir));
    command.arg("--dir").arg(dir);
    // Redis 7.2 and later exit if the locale is not installed, as is common over SSH.
    command.env("LC_ALL", "C");
    Child::start_exclusive("redis-server", &mut command, &dir.join(LOG)).await
}

/// Truncates the unreadable end of the append-only file.
async fn repair(dir: &Path) -> anyhow::Result<()> {
    tracing::warn!("redis-server cannot read its data, removing the damaged end of the file");
    let mut command = Command::new(programs::redis_server(Search::Checkout)?);
    // The tool is the same program under another name.
    command.arg0("redis-check-aof").arg("--fix");
    let mut tool = command
        .arg(dir.join(MANIFEST))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .context("start redis-check-aof")?;
    let mut answers = tool.stdin.take().context("answer redis-check-aof")?;
    // The tool asks for confirmation at most once.
    let _asked = answers.write_all(b"y\n").await;
    let ended = tool.wait().await.context("wait for redis-check-aof")?;
    ensure!(
        ended.success(),
        "redis-server cannot read its data, and the data cannot be repaired; remove {} to start without it: repeated \
         calls of the last 24 hours then send mail twice",
        dir.join(MANIFEST).with_file_name("").display()
    );
    Ok(())
}

/// Waits until the server has loaded its data. Returns false if it exits or times out first.
async fn is_ready(dir: &Path, child: &mut Child) -> bool {
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    while !child.has_ended() && tokio::time::Instant::now() < deadline {
        if ping(&socket(dir)).await.is_ok_and(|answer| answer == "+PONG\r\n") {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    false
}

async fn ping(socket: &Path) -> std::io::Result<String> {
    let mut connection = UnixStream::connect(socket).await?;
    connection.write_all(b"PING\r\n").await?;
    let mut answer = String::new();
    BufReader::new(connection).read_line(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Sends a command as a client does, and returns the first line of the reply.
    async fn ask(server: &RedisServer, command: &str) -> String {
        let mut connection = UnixStream::connect(socket(&server.dir)).await.unwrap();
        let command = format!("{command}\r\n");
        connection.write_all(command.as_bytes()).await.unwrap();
        let mut answer = String::new();
        let mut lines = BufReader::new(connection);
        lines.read_line(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn a_power_cut_loses_only_the_last_writes() {
        let dir = tempfile::tempdir().unwrap();
        let server = RedisServer::start(dir.path()).await.unwrap();
        assert_eq!(ask(&server, "SET key value").await, "+OK\r\n");
        server.kill().await.unwrap();
        let files = std::fs::read_dir(dir.path().join("appendonlydir")).unwrap();
        let written = files.map(|entry| entry.unwrap().path());
        let written = written.filter(|path| path.to_string_lossy().contains(".incr."));
        // A file system may leave zeros in place of data that it had not written yet.
        for path in written {
            let mut file = std::fs::File::options().append(true).open(path).unwrap();
            file.write_all(&[0; 100]).unwrap();
        }
        let server = RedisServer::start(dir.path()).await.unwrap();
        assert_eq!(ask(&server, "EXISTS key").await, ":1\r\n");
        server.stop().await;
    }
}
