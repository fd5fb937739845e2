//! Hides and deletes the timelines of erased recipients (ADR 58).
//!
//! Timelines have no index by recipient. So readers skip the erased ones at once, and a scan
//! deletes them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{JobId, Tenant};

use super::Timeline;
use crate::{History, RedisStateError};

/// The number of keys that one SCAN step covers.
const KEYS_PER_STEP: usize = 1000;
/// Small enough for Redis to respond well within the timeout.
const JOBS_PER_PIPELINE: usize = 100;

/// Decides whether an encoded event is about erased mail.
#[derive(Clone)]
pub(crate) struct Erased(Arc<dyn Fn(&Bytes) -> bool + Send + Sync>);

impl fmt::Debug for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Erased")
    }
}

impl History {
    /// A handle that does not return a timeline if its first event `is_erased`.
    #[must_use]
    pub fn hiding(self, is_erased: impl Fn(&Bytes) -> bool + Send + Sync + 'static) -> Self {
        let erased = Some(Erased(Arc::new(is_erased)));
        Self { erased, ..self }
    }

    /// How long a timeline is kept after its last event, or after its job was due.
    pub fn retention(&self) -> Duration {
        self.inner.settings.retention
    }

    /// Deletes the timelines of `jobs`.
    pub async fn delete_timelines(
        &self,
        tenant: &Tenant,
        jobs: &[JobId],
    ) -> Result<(), RedisStateError> {
        let keys = &self.inner.keys;
        for part in jobs.chunks(JOBS_PER_PIPELINE) {
            let mut delete = redis::pipe();
            for job in part {
                let both = [keys.early_events(tenant, *job), keys.job(tenant, *job)];
                delete.del(&both).ignore();
            }
            self.inner.link.run::<()>(&delete).await?;
        }
        Ok(())
    }

    /// Deletes all timelines of `tenant` that this handle is [`hiding`](Self::hiding). It scans
    /// every key in Redis, so the caller must apply a timeout.
    pub async fn delete_erased(&self, tenant: &Tenant) -> Result<(), RedisStateError> {
        let pattern = self.inner.keys.timelines(tenant);
        let mut cursor = 0;
        loop {
            let mut scan = redis::pipe();
            scan.cmd("SCAN").arg(cursor).arg("MATCH").arg(&pattern);
            scan.arg("COUNT").arg(KEYS_PER_STEP);
            let ((next, keys),): ((u64, Vec<String>),) = self.inner.link.run(&scan).await?;
            let job = |key: &String| key.rsplit(':').next()?.parse().ok();
            let jobs: Vec<JobId> = keys.iter().filter_map(job).collect();
            for part in jobs.chunks(JOBS_PER_PIPELINE) {
                let stored = self.stored_timelines(tenant, part).await?.into_iter();
                let erased = stored.filter(|(_, timeline)| self.is_erased(timeline));
                let erased: Vec<JobId> = erased.map(|(job, _)| job).collect();
                self.delete_timelines(tenant, &erased).await?;
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    pub(super) fn is_erased(&self, timeline: &Timeline) -> bool {
        let both = self.erased.as_ref().zip(timeline.events.first());
        both.is_some_and(|(Erased(is_erased), event)| is_erased(event))
    }
}
