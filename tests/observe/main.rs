//! `make interop WHAT=prometheus` and `make interop WHAT=collector`: dashboards and alerts in a real Prometheus, which has the metrics of two
//! small installations with trouble of every kind.

mod collector;
mod dashboards;
mod demo;
mod picture;
mod prometheus;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tokio::process::Command;
use xtask::observe;

const PROGRAM: &str = env!("CARGO_BIN_EXE_postrider-under-test");

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[tokio::test]
async fn each_alert_fires_on_its_fault() -> anyhow::Result<()> {
    for arguments in [["check", "rules", observe::RULES], ["test", "rules", observe::RULE_TESTS]] {
        let output = Command::new("promtool")
            .args(arguments)
            .current_dir(checkout())
            .output()
            .await
            .context("run promtool: `deploy/tools.sh observe` installs it")?;
        let said = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&said));
    }
    Ok(())
}
