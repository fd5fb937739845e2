//! Which worker has which lanes, as the workers' logs tell.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use super::Cluster;
use crate::eventually;

impl Cluster {
    /// Waits until `workers` have divided the lanes: each lane has one worker or, with more workers
    /// than lanes, each worker has one.
    pub async fn shared_out(
        &self,
        workers: &[impl AsRef<str> + Debug],
        patience: Duration,
    ) -> anyhow::Result<()> {
        let what = format!("{workers:?} share out the lanes");
        let lanes = self.lanes.lanes().count();
        let pulled = lanes.max(workers.len());
        eventually(&what, patience, async || {
            let mut all = Vec::new();
            for worker in workers {
                let leased = self.leased(worker.as_ref())?;
                // The first worker has all lanes until another starts.
                if leased.is_empty() {
                    return Ok(None);
                }
                all.extend(leased);
            }
            let is_shared_out = all.len() == pulled;
            all.sort();
            all.dedup();
            Ok((is_shared_out && all.len() == lanes).then_some(()))
        })
        .await
    }

    /// The lanes that a worker last logged as its own.
    pub fn leased(&self, worker: &str) -> anyhow::Result<Vec<String>> {
        let log = self.log(worker)?;
        let Some(line) = log.lines().rfind(|line| line.contains("lanes assigned to this worker"))
        else {
            return Ok(Vec::new());
        };
        let line: Value = serde_json::from_str(line).context("read a log line")?;
        let lanes = line["lanes"].as_str().context("lanes are named")?;
        Ok(lanes.split(' ').map(String::from).collect())
    }
}
