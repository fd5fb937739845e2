//! Makes sure that nats-server, redis-server and PostgreSQL are there, once for all tests of a binary.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail};
use tokio::sync::OnceCell;

static INSTALLED: OnceCell<()> = OnceCell::const_new();

/// Runs `deploy/tools.sh`, which does nothing where all servers are there.
pub async fn install() -> anyhow::Result<()> {
    INSTALLED.get_or_try_init(|| async { run_script(None) }).await.copied()
}

/// Installs the program `name` with `deploy/tools.sh`, unless it is there.
pub fn install_tool(name: &str) -> anyhow::Result<()> {
    run_script(Some(name))
}

fn run_script(name: Option<&str>) -> anyhow::Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/tools.sh");
    let ran = Command::new(&script).args(name).output();
    let ran = ran.with_context(|| format!("run {}", script.display()))?;
    if !ran.status.success() {
        bail!("{} failed: {}", script.display(), String::from_utf8_lossy(&ran.stderr));
    }
    Ok(())
}
