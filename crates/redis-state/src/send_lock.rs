//! Send locks: if several processes have the same job, only one of them sends it.

use std::time::Duration;

use model::JobId;

use crate::completion::milliseconds;
use crate::{History, RedisStateError};

const ACQUIRE: &str = include_str!("scripts/acquire_send_lock.lua");
const RELEASE: &str = include_str!("scripts/release_send_lock.lua");

impl History {
    /// Acquires or renews the send lock of `job` for `ttl`. Returns true if this process has the
    /// lock and the job has not ended.
    pub async fn acquire_send_lock(
        &self,
        job: JobId,
        ttl: Duration,
    ) -> Result<bool, RedisStateError> {
        let inner = &self.inner;
        if inner.recent.get(job).is_some() {
            return Ok(false);
        }
        let keys = [inner.keys.send_lock(job), inner.keys.done(job)];
        // Nearly always the lock is free, and two commands cost Redis far less than the script. They need not be
        // atomic: a lock is removed only after the completion record is written.
        let mut first = redis::pipe();
        first.cmd("SET").arg(&keys[0]).arg(&inner.process);
        first.arg("NX").arg("PX").arg(milliseconds(ttl));
        first.cmd("EXISTS").arg(&keys[1]);
        if let Ok((true, has_ended)) = inner.link.run::<(bool, bool)>(&first).await {
            return Ok(!has_ended);
        }
        // After a timeout, this is also the retry over a new connection.
        let mut acquire = redis::pipe();
        acquire.cmd("EVAL").arg(ACQUIRE).arg(keys.len()).arg(&keys);
        acquire.arg(&inner.process).arg(milliseconds(ttl));
        let (is_ours,) = inner.link.run(&acquire).await?;
        Ok(is_ours)
    }

    /// Releases the send lock of `job`, if this process has it.
    pub async fn release_send_lock(&self, job: JobId) -> Result<(), RedisStateError> {
        let inner = &self.inner;
        let mut release = redis::pipe();
        let key = inner.keys.send_lock(job);
        release.cmd("EVAL").arg(RELEASE).arg(1).arg(key);
        release.arg(&inner.process).ignore();
        inner.link.run(&release).await
    }
}
