//! The poison-message guard: records attempts of redelivered jobs, to find a job that crashes
//! workers. An entry left by another process means that the process died or was stopped.

use std::time::Duration;

use model::JobId;

use crate::completion::milliseconds;
use crate::{History, RedisStateError};

/// Longer than any redelivery and any attempt.
const GUARD_TTL: Duration = Duration::from_secs(3600);

impl History {
    /// Records that this process is about to attempt `job`. Returns how many other processes began
    /// an attempt and did not end it.
    ///
    /// Each process has one entry. So it does not count its own entry as a crash, if a timeout of
    /// Redis prevented the removal.
    pub async fn begin_attempt(&self, job: JobId) -> Result<u32, RedisStateError> {
        let key = self.inner.keys.poison_guard(job);
        let mut register = redis::pipe();
        register.atomic().cmd("SADD").arg(&key).arg(&self.inner.process);
        register.ignore().cmd("SCARD").arg(&key);
        register.cmd("PEXPIRE").arg(&key).arg(milliseconds(GUARD_TTL)).ignore();
        let (processes,): (u32,) = self.inner.link.run(&register).await?;
        Ok(processes.saturating_sub(1))
    }

    /// Removes this process's entry, because the attempt did not begin.
    pub async fn withdraw_attempt(&self, job: JobId) -> Result<(), RedisStateError> {
        let mut withdraw = redis::pipe();
        withdraw
            .cmd("SREM")
            .arg(self.inner.keys.poison_guard(job))
            .arg(&self.inner.process)
            .ignore();
        self.inner.link.run(&withdraw).await
    }

    /// Removes all entries of `job`, because an attempt has ended.
    pub async fn end_attempt(&self, job: JobId) -> Result<(), RedisStateError> {
        let mut remove = redis::pipe();
        remove.cmd("DEL").arg(self.inner.keys.poison_guard(job)).ignore();
        self.inner.link.run(&remove).await
    }
}
