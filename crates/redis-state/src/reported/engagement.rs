//! Counts the opens and clicks of a job, and remembers its latest clicks.

use std::time::Duration;

use model::{JobId, Timestamp};

use crate::completion::milliseconds;
use crate::{History, RedisStateError};

/// How long a click is remembered.
const CLICK_TTL: Duration = Duration::from_secs(10);

impl History {
    /// Adds one to the job's `counter`, and returns it. A missing counter starts from `known`. The job's counters expire
    /// after `ttl`.
    pub async fn count_engagement(
        &self,
        job: JobId,
        counter: &str,
        known: u64,
        ttl: Duration,
    ) -> Result<u64, RedisStateError> {
        let key = self.inner.keys.engagement(job);
        let mut count = redis::pipe();
        count.cmd("HSETNX").arg(&key).arg(counter).arg(known).ignore();
        count.cmd("HINCRBY").arg(&key).arg(counter).arg(1);
        count.cmd("PEXPIRE").arg(&key).arg(milliseconds(ttl)).ignore();
        let (count,): (u64,) = self.inner.link.run(&count).await?;
        Ok(count)
    }

    /// Remembers for ten seconds that `link` of the job was clicked `at` this time. `link` is a short id.
    pub async fn note_click(
        &self,
        job: JobId,
        link: &[u8],
        at: Timestamp,
    ) -> Result<(), RedisStateError> {
        let key = self.inner.keys.clicks(job);
        let at = at.as_millisecond();
        let ttl = milliseconds(CLICK_TTL);
        let mut note = redis::pipe();
        note.cmd("ZADD").arg(&key).arg(at).arg(link).ignore();
        note.cmd("ZREMRANGEBYSCORE").arg(&key).arg(0).arg(at.saturating_sub_unsigned(ttl)).ignore();
        note.cmd("PEXPIRE").arg(&key).arg(ttl).ignore();
        self.inner.link.run(&note).await
    }

    /// The number of distinct links of the job whose last click was at most `within` before or
    /// after `at`.
    pub async fn links_clicked(
        &self,
        job: JobId,
        at: Timestamp,
        within: Duration,
    ) -> Result<usize, RedisStateError> {
        let at = at.as_millisecond();
        let within = milliseconds(within);
        let mut count = redis::pipe();
        count.cmd("ZCOUNT").arg(self.inner.keys.clicks(job));
        count.arg(at.saturating_sub_unsigned(within)).arg(at.saturating_add_unsigned(within));
        let (count,): (usize,) = self.inner.link.run(&count).await?;
        Ok(count)
    }
}
