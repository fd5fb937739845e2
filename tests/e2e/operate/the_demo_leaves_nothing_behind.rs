//! `postrider demo` accounts for every message. It stops all its child processes when it ends.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tests::{PATIENCE, eventually, install};
use tokio::process::Command;

use crate::PROGRAM;

/// nats-server, the simulator, ingest and the demo itself.
const PROCESSES: usize = 4;

fn demo(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .arg("demo")
        .arg("--keep")
        .arg(dir)
        .args(args)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// How many processes were started with `dir` among their arguments.
pub(crate) fn running_in(dir: &Path) -> anyhow::Result<usize> {
    let dir = dir.to_str().context("a path is text")?;
    let processes = std::fs::read_dir("/proc").context("list the processes")?;
    let arguments = processes.filter_map(|process| {
        // A process that has exited has none.
        std::fs::read(process.ok()?.path().join("cmdline")).ok()
    });
    let is_there = |arguments: &Vec<u8>| String::from_utf8_lossy(arguments).contains(dir);
    Ok(arguments.filter(is_there).count())
}

#[tokio::test]
async fn the_demo_survives_a_killed_worker() -> anyhow::Result<()> {
    install().await?;
    let dir = tempfile::tempdir()?;
    let args = ["--messages", "400", "--workers", "2", "--kill"];
    let ended = demo(&dir.path().join("demo"), &args).output().await?;
    let out = String::from_utf8_lossy(&ended.stdout);
    let err = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success() && out.contains("All records match"), "{out}{err}");
    ensure!(out.contains("These statistics match"), "{out}{err}");
    ensure!(err.contains("killed with SIGKILL"), "{err}");
    ensure!(running_in(dir.path())? == 0, "something still runs");
    Ok(())
}

#[tokio::test]
async fn the_demo_stops_its_child_processes() -> anyhow::Result<()> {
    install().await?;
    let dir = tempfile::tempdir()?;
    let demo = demo(&dir.path().join("demo"), &["--messages", "100000"]).spawn()?;
    eventually("the demo has started its servers", PATIENCE, async || {
        Ok((running_in(dir.path())? >= PROCESSES).then_some(()))
    })
    .await?;
    let pid = demo.id().context("it has ended")?;
    let pid = Pid::from_raw(i32::try_from(pid)?).context("a process has an id")?;
    kill_process(pid, Signal::TERM).context("end it")?;
    let ended = tokio::time::timeout(PATIENCE, demo.wait_with_output()).await??;
    let err = String::from_utf8_lossy(&ended.stderr);
    ensure!(err.contains("interrupted"), "{err}");
    eventually("nothing runs any more", PATIENCE, async || {
        Ok((running_in(dir.path())? == 0).then_some(()))
    })
    .await
}
