//! Processes log settings that differ between them. With different lanes, mail waits where no
//! worker pulls it. With different secrets, real bounces look forged.

use anyhow::Context as _;
use postrider::local::Service;
use tests::{PATIENCE, Setup, eventually};

use crate::PROGRAM;

const MISMATCH: &str =
    "a setting differs between processes, and mail may wait until it is the same in all";

#[tokio::test]
async fn old_and_new_processes_log_a_mismatch() -> anyhow::Result<()> {
    let mut cluster =
        Setup::new(PROGRAM).with_cluster_lanes().allowing(MISMATCH).start_with(1).await?;
    let secret = tempfile::NamedTempFile::new()?;
    std::fs::write(&secret, "5".repeat(64))?;
    let secret = secret.path().to_str().context("a path in UTF-8")?;
    cluster.start_service(&Service {
        name: "newcomer",
        verb: "delivery",
        environment: &[
            ("POSTRIDER__NATS__LANES", "8"),
            ("POSTRIDER__DOMAINS__SECRET_FILE", secret),
        ],
    })?;
    for (name, here, there) in [("worker-1", "4", "8"), ("newcomer", "8", "4")] {
        eventually("it is told", PATIENCE, async || {
            let log = cluster.log(name)?;
            let mut told = log.lines().filter(|line| line.contains(MISMATCH));
            let is_right = |line: &str| {
                ["nats.lanes", &format!("\"here\":\"{here}\""), &format!("\"there\":\"{there}\"")]
                    .iter()
                    .all(|part| line.contains(part))
            };
            let is_secret_told = log.contains("\"setting\":\"domains.secret\"");
            Ok((told.any(is_right) && is_secret_told).then_some(()))
        })
        .await?;
    }
    cluster.finish().await
}
