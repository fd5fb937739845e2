//! A child process. It is killed when its handle is dropped. If this process is killed, the next start stops the child.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{self, Command};
use tokio::time::Instant;

/// How long a killed process may take to exit. Its pending writes to a slow disk finish first.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running child process.
#[derive(Debug)]
pub struct Child {
    name: String,
    process: process::Child,
}

impl Child {
    /// Starts `command`, with its output in the file `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        Self::writing_to(open(log)?, name, command)
    }

    /// Starts `command` unless an earlier child still writes `log`: two servers would corrupt one store.
    pub(crate) async fn start_exclusive(
        name: &str,
        command: &mut Command,
        log: &Path,
    ) -> anyhow::Result<Self> {
        let file = open(log)?;
        let deadline = Instant::now() + EXIT_TIMEOUT;
        // The child inherits the open file, and so holds the lock for as long as it runs.
        while let Err(error) = flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if Instant::now() >= deadline {
                return Err(error).with_context(|| {
                    let log = log.display();
                    format!("an earlier {name} is still running and writes {log}; stop it first")
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let child = Self::writing_to(file, name, command)?;
        let pid = child.pid().unwrap_or_default().to_string();
        std::fs::write(pid_file(log), pid).context("write the pid file")?;
        Ok(child)
    }

    /// Stops a child of [`Self::start_exclusive`] that has outlived its parent.
    pub(crate) async fn stop_orphan(name: &str, log: &Path) -> anyhow::Result<()> {
        let is_running = || Self::is_writing(log);
        if !is_running() {
            return Ok(());
        }
        let pid = std::fs::read_to_string(pid_file(log)).ok();
        let pid = pid.and_then(|pid| Pid::from_raw(pid.trim().parse().ok()?));
        let pid = pid.with_context(|| {
            format!("an earlier {name} is still running, and its pid is unknown; stop it first")
        })?;
        tracing::warn!(name, pid = %pid, "server outlived its parent, stopping it");
        for signal in [Signal::TERM, Signal::KILL] {
            // It may have exited just now.
            let _ended = kill_process(pid, signal);
            let deadline = Instant::now() + EXIT_TIMEOUT;
            while Instant::now() < deadline {
                if !is_running() {
                    return Ok(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        anyhow::bail!("{name} with pid {pid} is still running and cannot be killed")
    }

    /// Whether a child of [`Self::start_exclusive`], or one of its own children, still writes `log`.
    pub(crate) fn is_writing(log: &Path) -> bool {
        let is_locked =
            |file: File| flock(&file, FlockOperation::NonBlockingLockExclusive).is_err();
        File::open(log).is_ok_and(is_locked)
    }

    fn writing_to(file: File, name: &str, command: &mut Command) -> anyhow::Result<Self> {
        let process = command
            .stdin(Stdio::null())
            .stdout(file.try_clone().context("share the log")?)
            .stderr(file)
            .kill_on_drop(true)
            .process_group(0)
            .spawn()
            .with_context(|| format!("start {name}"))?;
        Ok(Self { name: name.to_owned(), process })
    }

    /// The name that it was started with.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The process id; `None` once the exit status has been read.
    pub fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Waits until the process exits.
    pub(crate) async fn ended(&mut self) -> anyhow::Result<ExitStatus> {
        let ended = self.process.wait().await;
        ended.with_context(|| format!("wait for {}", self.name))
    }

    /// Whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        !matches!(self.process.try_wait(), Ok(None))
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.process.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        let pid = pid.with_context(|| format!("{} has ended", self.name))?;
        kill_process(pid, signal).with_context(|| format!("signal {}", self.name))
    }

    /// Sends SIGKILL and waits for the exit. Simulates a crash.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        self.end().await
    }

    /// Like [`Self::kill`], but keeps the handle for a restart.
    pub(crate) async fn end(&mut self) -> anyhow::Result<()> {
        self.process.kill().await.with_context(|| format!("kill {}", self.name))
    }

    /// Sends SIGTERM and waits for the exit. Sends SIGKILL after `timeout`.
    pub async fn stop(mut self, timeout: Duration) -> anyhow::Result<ExitStatus> {
        self.stop_gracefully(timeout).await
    }

    /// Like [`Self::stop`], but keeps the handle for a restart.
    pub(crate) async fn stop_gracefully(
        &mut self,
        timeout: Duration,
    ) -> anyhow::Result<ExitStatus> {
        if self.has_ended() {
            return self.process.wait().await.context("read the exit status");
        }
        self.signal(Signal::TERM)?;
        match tokio::time::timeout(timeout, self.process.wait()).await {
            Ok(status) => status.with_context(|| format!("wait for {}", self.name)),
            Err(_) => {
                tracing::warn!(name = self.name, "process did not exit in time, killing it");
                self.process.kill().await.with_context(|| format!("kill {}", self.name))?;
                self.process.wait().await.context("read the exit status")
            }
        }
    }
}

/// The pid file of the child that writes `log`.
pub(super) fn pid_file(log: &Path) -> PathBuf {
    log.with_extension("pid")
}

fn open(log: &Path) -> anyhow::Result<File> {
    let file = File::options().create(true).append(true).open(log);
    file.with_context(|| format!("open log {}", log.display()))
}
