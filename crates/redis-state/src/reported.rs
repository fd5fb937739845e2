//! Deduplicates reports: remembers what was reported about a job, so that a repeated report adds no
//! event.

mod engagement;

use std::time::Duration;

use model::JobId;

use crate::completion::milliseconds;
use crate::{History, RedisStateError};

impl History {
    /// Claims `finding` about `job` for `report`, for `ttl`. Returns false if another report has claimed it.
    ///
    /// Returns true again for the report that holds the claim, so that it can be reprocessed after
    /// a crash.
    pub async fn claim_finding(
        &self,
        job: JobId,
        finding: &str,
        report: &str,
        ttl: Duration,
    ) -> Result<bool, RedisStateError> {
        let key = self.inner.keys.reported(job, finding);
        let mut claim = redis::pipe();
        claim.cmd("SET").arg(key).arg(report);
        claim.arg("PX").arg(milliseconds(ttl)).arg("NX").arg("GET");
        let (owner,): (Option<String>,) = self.inner.link.run(&claim).await?;
        Ok(owner.is_none_or(|owner| owner == report))
    }
}
