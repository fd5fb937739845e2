//! Send locks: if several processes have the same job, only one of them sends it.

use std::time::Duration;

use model::JobId;

use crate::completion::milliseconds;
use crate::{History, HistoryError};

impl History {
    /// Acquires or renews the send lock of `job` for `ttl`. Returns true if this process has the
    /// lock and the job has not ended.
    pub async fn acquire_send_lock(&self, job: JobId, ttl: Duration) -> Result<bool, HistoryError> {
        let inner = &self.inner;
        if inner.recent.get(job).is_some() {
            return Ok(false);
        }
        let (key, ttl) = (inner.keys.send_lock(job), milliseconds(ttl));
        let mut acquire = redis::pipe();
        let set = acquire.cmd("SET").arg(&key).arg(&inner.process);
        set.arg("NX").arg("PX").arg(ttl);
        acquire.cmd("GET").arg(&key);
        // Check this last, to see a completion record that the lock's previous owner has written.
        acquire.cmd("EXISTS").arg(inner.keys.done(job));
        let (created, holder, has_ended): (Option<String>, Option<String>, bool) =
            inner.link.run(&acquire).await?;
        let mut is_ours = holder.as_deref() == Some(&*inner.process);
        if is_ours && created.is_none() {
            let mut renew = redis::pipe();
            renew.cmd("PEXPIRE").arg(&key).arg(ttl);
            (is_ours,) = inner.link.run(&renew).await?;
        }
        Ok(is_ours && !has_ended)
    }

    /// Releases the send lock of `job`. The caller must know that this process still has it.
    pub async fn release_send_lock(&self, job: JobId) -> Result<(), HistoryError> {
        let mut release = redis::pipe();
        release
            .cmd("DEL")
            .arg(self.inner.keys.send_lock(job))
            .ignore();
        self.inner.link.run(&release).await
    }
}
