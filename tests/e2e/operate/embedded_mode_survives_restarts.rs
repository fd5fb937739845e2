//! `postrider all --embedded` keeps its mail and idempotency keys across restarts and kills. Other
//! users of the machine can read neither.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tests::{PATIENCE, eventually, install};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::the_demo_leaves_nothing_behind::running_in;
use crate::PROGRAM;

/// Embedded mode takes port 2525 if it is free, and binds it a moment later. So only one test at a
/// time may start it.
pub(crate) static STARTING: Mutex<()> = Mutex::const_new(());

/// One machine: a data directory, the log of all starts, and more variables.
struct Machine(TempDir, &'static [(&'static str, &'static str)]);

impl Machine {
    fn new(environment: &'static [(&str, &str)]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("make a directory")?;
        Ok(Self(dir, environment))
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn log(&self) -> anyhow::Result<String> {
        std::fs::read_to_string(self.0.path().join("log")).context("read the log")
    }

    /// Starts it through `env` with `signals` and the most verbose log, and waits until it is
    /// ready.
    async fn start(&self, signals: &str) -> anyhow::Result<Child> {
        let _starting = STARTING.lock().await;
        let log = self.0.path().join("log");
        let lines = || std::fs::read_to_string(&log).unwrap_or_default();
        let starts = |log: &str| {
            let both =
                ["delivery working", "ingest listening"].map(|line| log.matches(line).count());
            both[0].min(both[1])
        };
        let before = starts(&lines());
        let file = File::options().create(true).append(true).open(&log)?;
        let mut child = Command::new("env")
            .args([signals, PROGRAM, "all", "--embedded", "--mailsim", "--data-dir"])
            .arg(self.data())
            .env("POSTRIDER__HEALTH__LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__INGEST__LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__MAILSIM__DNS_LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__MAILSIM__MX_PORT", "0")
            .env("POSTRIDER__LOG__FORMAT", "text")
            .env("POSTRIDER__LOG__FILTER", "trace")
            .envs(self.1.iter().copied())
            .stdin(Stdio::null())
            .stderr(file)
            .kill_on_drop(true)
            .spawn()?;
        eventually("it works", PATIENCE, async || {
            if let Some(status) = child.try_wait()? {
                bail!("it has ended with {status}: {}", lines());
            }
            Ok((starts(&lines()) > before).then_some(()))
        })
        .await?;
        Ok(child)
    }

    /// Sends a message under an idempotency key to the process that was started last.
    async fn send(&self) -> anyhow::Result<Value> {
        let send = "send --from shop@example.com --to ann@gmail.example --text hi --idempotency-key order-4711";
        let sent = self.run(&Vec::from_iter(send.split(' '))).await?;
        ensure!(!sent.is_null(), "no message was sent");
        Ok(sent)
    }

    /// Runs a command, and returns its JSON. `null`: it printed none.
    async fn run(&self, args: &[&str]) -> anyhow::Result<Value> {
        let log = self.log()?;
        let line = log.lines().rfind(|line| line.contains("ingest listening"));
        let address = line.and_then(|line| line.split("address=").nth(1));
        let address = address.and_then(|rest| rest.split_whitespace().next());
        let ran = Command::new(PROGRAM)
            .args(args)
            .args(["--client-config=/dev/null", "-o", "json", "--server"])
            .arg(format!("http://{}", address.context("it listens nowhere")?))
            .env("POSTRIDER_API_KEY", std::fs::read_to_string(self.data().join("api-key"))?)
            .output()
            .await?;
        Ok(serde_json::from_slice(&ran.stdout).unwrap_or_default())
    }

    /// The pid of the running nats-server.
    fn nats(&self) -> anyhow::Result<Pid> {
        self.pid("nats/nats.pid")
    }

    fn pid(&self, file: &str) -> anyhow::Result<Pid> {
        let pid = std::fs::read_to_string(self.data().join(file))?;
        Pid::from_raw(pid.parse()?).context("a process has an id")
    }
}

/// A test that fails kills `all`, which leaves its servers.
impl Drop for Machine {
    fn drop(&mut self) {
        for file in ["nats/nats.pid", "redis/redis.pid", "postgres/postgres.pid"] {
            let pid = std::fs::read_to_string(self.data().join(file)).ok();
            if let Some(pid) = pid.and_then(|pid| Pid::from_raw(pid.parse().ok()?))
                && running_in(self.0.path()).is_ok_and(|running| running > 0)
            {
                let _ended = kill_process(pid, Signal::KILL);
            }
        }
    }
}

fn signal(child: &Child, signal: Signal) -> anyhow::Result<()> {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(pid.context("it has ended")?, signal).context("signal it")
}

/// The address of the nats-server below `data`, as other users of the machine could find it.
fn nats_address(data: &Path) -> anyhow::Result<String> {
    let files = std::fs::read_dir(data.join("nats"))?.filter_map(Result::ok);
    let mut ports = files.filter(|file| file.path().extension().is_some_and(|e| e == "ports"));
    let ports = std::fs::read(ports.next().context("no ports file")?.path())?;
    let ports: Value = serde_json::from_slice(&ports)?;
    Ok(ports["nats"][0].as_str().context("no address")?.to_owned())
}

#[tokio::test]
async fn a_kill_loses_and_duplicates_nothing() -> anyhow::Result<()> {
    install().await?;
    let machine = Machine::new(&[])?;
    let mut first = machine.start("--ignore-signal=HUP").await?;
    let sent = machine.send().await?;
    // As under `nohup`: it stays.
    signal(&first, Signal::HUP)?;
    assert_eq!(machine.send().await?["replayed"], true);
    first.kill().await?;
    // As a backup may restore it.
    std::fs::set_permissions(machine.data().join("api-key"), Permissions::from_mode(0o644))?;

    let mut second = machine.start("--default-signal=HUP").await?;
    let again = machine.send().await?;
    assert_eq!(again["replayed"], true, "{again}");
    assert_eq!(again["message_id"], sent["message_id"]);
    keeps_neighbours_out(&machine).await?;
    let postgres = machine.pid("postgres/postgres.pid")?;
    kill_process(postgres, Signal::KILL)?;
    eventually("the message log is back", PATIENCE, async || {
        let found = machine.run(&["log"]).await?;
        let is_new = machine.pid("postgres/postgres.pid").is_ok_and(|pid| pid != postgres);
        Ok((is_new && found["recipient"] == "ann@gmail.example").then_some(()))
    })
    .await?;

    signal(&second, Signal::HUP)?;
    let ended = timeout(PATIENCE, second.wait()).await??;
    ensure!(ended.success(), "{ended}: {}", machine.log()?);
    assert_eq!(running_in(machine.0.path())?, 0, "something still runs");
    Ok(())
}

/// Neither the servers nor the log reveal anything to other users.
async fn keeps_neighbours_out(machine: &Machine) -> anyhow::Result<()> {
    let data = machine.data();
    for (path, expected) in
        [("nats", 0o700), ("redis", 0o700), ("postgres/data", 0o700), ("api-key", 0o600)]
    {
        let mode = std::fs::metadata(data.join(path))?.permissions().mode();
        assert_eq!(mode & 0o777, expected, "{path}");
    }
    // A worker without the password reports that at once, and does not retry for a minute.
    let worker = Command::new(PROGRAM)
        .arg("delivery")
        .env("POSTRIDER__NATS__SERVERS", nats_address(&data)?)
        .output()
        .await?;
    let said = String::from_utf8_lossy(&worker.stderr);
    ensure!(said.contains("refuses the login"), "{said}");
    ensure!(!said.contains("trying again"), "{said}");

    let log = machine.log()?;
    let config = std::fs::read_to_string(data.join("nats/nats.conf"))?;
    let password = config.split("password: \"").nth(1).and_then(|rest| rest.split('"').next());
    let key = std::fs::read_to_string(data.join("api-key"))?;
    ensure!(!log.contains(password.context("no password")?), "the log has the password of NATS");
    ensure!(!log.contains(key.trim()), "the log has the API key");
    ensure!(!log.contains('\x1b'), "the log has colours, and is a file");
    Ok(())
}

#[tokio::test]
async fn a_dead_server_is_restarted_up_to_a_limit() -> anyhow::Result<()> {
    install().await?;
    let machine = Machine::new(&[("POSTRIDER_POSTGRES", "/not/installed")])?;
    // An earlier start had PostgreSQL, and has left its data.
    let database = machine.data().join("postgres/data");
    std::fs::create_dir_all(&database)?;
    std::fs::write(database.join("PG_VERSION"), "15\n")?;
    let mut all = machine.start("--default-signal=HUP").await?;
    let log = machine.log()?;
    ensure!(log.contains("running without the message log"), "{log}");
    let receipt = machine.run(&["erase", "bob@gmail.example"]).await?;
    assert_eq!(receipt["stores"][0]["state"], "pending", "{receipt}");
    let mut killed = machine.nats()?;
    kill_process(killed, Signal::KILL)?;
    eventually("mail is accepted again", PATIENCE, async || Ok(machine.send().await.ok())).await?;
    let ended = eventually("it gives up", PATIENCE, async || {
        // Its pid may just be being written.
        if let Ok(running) = machine.nats()
            && running != killed
        {
            kill_process(running, Signal::KILL)?;
            killed = running;
        }
        Ok(all.try_wait()?)
    })
    .await?;
    assert_eq!(ended.code(), Some(1));
    let log = machine.log()?;
    ensure!(log.contains("keeps exiting") && log.contains("nats.log"), "{log}");
    Ok(())
}
