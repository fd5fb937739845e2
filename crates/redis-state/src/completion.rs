//! Completion records: a job has ended, with this event.
//!
//! A worker writes the completion record before it publishes the event and settles the job. If the job is delivered
//! again, the worker that gets it finds the record, publishes the same event and sends nothing. The worker that wrote
//! the record also remembers it without Redis. Once the event is in the job's timeline, it need not be published
//! again, and the record is emptied.

use std::time::Duration;

use bytes::Bytes;
use model::{JobId, Sabotage};

use crate::{History, RedisStateError};

/// Small enough for Redis to respond well within the timeout.
const RECORDS_PER_PIPELINE: usize = 500;
/// How long a TTL update waits for others, so that they share a pipeline.
const LINGER: Duration = Duration::from_millis(10);

impl History {
    /// Writes the completion record of `job`, with `event` and `ttl`. If a record exists, keeps it
    /// and returns its event. This process remembers the record even if the write fails.
    ///
    /// Removes the job's send lock, because the record prevents any further lock.
    pub async fn mark_done(
        &self,
        job: JobId,
        event: &[u8],
        ttl: Duration,
    ) -> Result<Option<Bytes>, RedisStateError> {
        if Sabotage::NoCompletionRecord.is_on() {
            return Ok(None);
        }
        let mut set = self.set_done(job, event, ttl);
        set.arg("NX").arg("GET");
        let mut write = redis::pipe();
        write.atomic().add_command(set);
        write.del(self.inner.keys.send_lock(job)).ignore();
        let marked: Result<(Option<Bytes>,), _> = self.inner.link.run(&write).await;
        let recent = &self.inner.recent;
        if let Ok((Some(earlier),)) = marked {
            recent.set(job, earlier.clone());
            return Ok(Some(earlier));
        }
        match recent.set_first(job, Bytes::copy_from_slice(event)) {
            Some(earlier) => {
                // Redis has lost its data, or is down.
                if let Err(error) = self.keep_done(job, &earlier, ttl).await {
                    tracing::debug!(%job, %error, "completion record not written");
                }
                Ok(Some(earlier))
            }
            None => {
                if marked.is_err() {
                    let mut late = self.set_done(job, event, ttl);
                    late.arg("NX");
                    self.inner.link.write_later(late);
                }
                marked.map(|_| None)
            }
        }
    }

    /// Keeps the completion record of `job` for another `ttl`, or writes it again. For a job that has ended but could
    /// not be settled yet.
    pub async fn keep_done(
        &self,
        job: JobId,
        event: &[u8],
        ttl: Duration,
    ) -> Result<(), RedisStateError> {
        if Sabotage::NoCompletionRecord.is_on() {
            return Ok(());
        }
        let recent = &self.inner.recent;
        recent.set(job, Bytes::copy_from_slice(event));
        let mut write = redis::pipe();
        write.add_command(self.set_done(job, event, ttl)).ignore();
        self.inner.link.run(&write).await
    }

    /// Makes the completion record of `job` expire after `ttl`. If Redis is down, this happens when it is back.
    pub async fn expire_done(&self, job: JobId, ttl: Duration) {
        let link = &self.inner.link;
        let mut expire = redis::cmd("PEXPIRE");
        expire.arg(self.inner.keys.done(job)).arg(milliseconds(ttl));
        link.write_later(expire);
        tokio::time::sleep(LINGER).await;
        if link.has_pending_writes() {
            // The link logs a failure, and keeps the writes.
            let _ = link.ping().await;
        }
    }

    /// Removes the events from the completion records of `jobs`. The records stay. Call it only after these events
    /// were published and written to their timelines.
    pub async fn empty_completions(&self, jobs: &[JobId]) -> Result<(), RedisStateError> {
        for part in jobs.chunks(RECORDS_PER_PIPELINE) {
            let mut write = redis::pipe();
            for job in part {
                write.cmd("SET").arg(self.inner.keys.done(*job)).arg("");
                write.arg("XX").arg("KEEPTTL").ignore();
            }
            self.inner.link.run::<()>(&write).await?;
        }
        Ok(())
    }

    /// The event that ended `job`, if this process ended it recently. Does not query Redis.
    pub fn local_completion(&self, job: JobId) -> Option<Bytes> {
        self.inner.recent.get(job)
    }

    /// The event that ended `job`, if there is a completion record. It is empty after
    /// [`Self::empty_completions`].
    pub async fn done(&self, job: JobId) -> Result<Option<Bytes>, RedisStateError> {
        if let Some(event) = self.inner.recent.get(job) {
            return Ok(Some(event));
        }
        let mut read = redis::pipe();
        read.cmd("GET").arg(self.inner.keys.done(job));
        let (event,) = self.inner.link.run(&read).await?;
        Ok(event)
    }

    /// Builds the command that writes the completion record of `job`.
    fn set_done(&self, job: JobId, event: &[u8], ttl: Duration) -> redis::Cmd {
        let mut set = redis::cmd("SET");
        set.arg(self.inner.keys.done(job)).arg(event).arg("PX").arg(milliseconds(ttl));
        set
    }
}

/// Converts a TTL to the form that Redis takes: whole milliseconds, at least 1.
pub(crate) fn milliseconds(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX / 1_000_000).max(1)
}
