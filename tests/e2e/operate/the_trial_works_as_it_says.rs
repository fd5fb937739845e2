//! The trial begins with its first commands. They work twice, with any recipient's domain, and it has an admin key.

use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context as _, ensure};
use mailsim::ledger::{self, Outcome};
use postrider::local::Child;
use tests::{PATIENCE, eventually, install};
use tokio::process::Command;

use super::embedded_mode_survives_restarts::STARTING;
use crate::PROGRAM;

/// Starts the trial in `dir`, on free ports. Returns it with all that it has printed.
async fn start(dir: &Path) -> anyhow::Result<(Child, String)> {
    let _starting = STARTING.lock().await;
    let mut command = Command::new(PROGRAM);
    command
        .args(["all", "--embedded", "--mailsim"])
        .current_dir(dir)
        .env("POSTRIDER__HEALTH__LISTEN", "127.0.0.1:0")
        .env("POSTRIDER__INGEST__LISTEN", "127.0.0.1:0")
        .env("POSTRIDER__MAILSIM__DNS_LISTEN", "127.0.0.1:0")
        .env("POSTRIDER__MAILSIM__MX_PORT", "0")
        .env("POSTRIDER__MAILSIM__LEDGER", "ledger");
    // The build directory, and so the program, may be outside the checkout that has the servers.
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools"), dir.join(".tools"))?;
    let mut trial = Child::start("trial", &mut command, &dir.join("log"))?;
    let printed = eventually("the trial runs", PATIENCE, async || {
        let printed = std::fs::read_to_string(dir.join("log"))?;
        ensure!(!trial.has_ended(), "{printed}");
        Ok(printed.contains("Ctrl-C").then_some(printed))
    })
    .await?;
    Ok((trial, printed))
}

async fn follow(dir: &Path, printed: &str) -> anyhow::Result<()> {
    ensure!(!printed.contains("INFO"), "log lines bury the commands: {printed}");
    ensure!(printed.contains("postrider-data/admin-key"), "{printed}");
    let lines = || printed.lines().map(str::trim);
    let exports: Vec<&str> = lines().filter(|line| line.starts_with("export ")).collect();
    let send = lines().find(|line| line.starts_with("postrider send"));
    let send = send.context("no command is printed")?;
    let script = [
        &format!("postrider() {{ '{PROGRAM}' \"$@\"; }}"),
        &exports.join("\n"),
        send,
        &send.replace("gmail.example", "gmail.com"),
        &format!("id=$({send} | grep -Eom1 '[0-9a-f-]{{36}}')"),
        "for _ in $(seq 600); do postrider content $id >content && break; sleep 0.2; done",
        "grep -x 'subject: Hello' content",
        "export POSTRIDER_API_KEY=$(cat postrider-data/admin-key)",
        "postrider tenant add acme",
    ];
    let mut shell = Command::new("sh");
    let ran = shell.args(["-ec", &script.join("\n")]).current_dir(dir).output().await?;
    ensure!(ran.status.success(), "{ran:?}");

    let entries = eventually("three messages arrive", PATIENCE, async || {
        Ok(Some(ledger::read(&dir.join("ledger"))?).filter(|entries| entries.len() >= 3))
    });
    let mut recipients = Vec::new();
    for entry in entries.await? {
        let is_signed = entry.authentication.as_ref().is_some_and(|results| results.dkim == "pass");
        ensure!(entry.outcome == Outcome::Accepted && is_signed, "{entry:?}");
        recipients.push(entry.recipient);
    }
    recipients.sort();
    let expected = ["ann@gmail.com", "ann@gmail.example", "ann@gmail.example"];
    ensure!(recipients == expected, "{recipients:?}");
    Ok(())
}

#[tokio::test]
async fn the_printed_commands_work() -> anyhow::Result<()> {
    install().await?;
    let dir = tempfile::tempdir()?;
    let (trial, printed) = start(dir.path()).await?;
    let followed = follow(dir.path(), &printed).await;
    // Also after a failure: a killed trial would leave its servers running.
    trial.stop(PATIENCE).await?;
    followed
}
