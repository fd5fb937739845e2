//! A cache of recently read shared bodies, so that a body is read and decompressed once for many jobs (ADR 74).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{Job, SharedBody};
use moka::policy::EvictionPolicy;
use queue::SharedBodies;

use super::bodies::BodyError;

/// A campaign has one body per submission, so this holds over a thousand newsletters of 50 KB.
const MAX_BYTES: u64 = 64 << 20;
const MAX_IDLE: Duration = Duration::from_secs(5 * 60);

/// Reads shared bodies. One per worker.
pub(crate) struct BodyCache {
    store: SharedBodies,
    cached: moka::future::Cache<String, Bytes>,
}

impl BodyCache {
    pub(crate) fn new(store: SharedBodies) -> Self {
        let cached = moka::future::Cache::builder()
            .eviction_policy(EvictionPolicy::lru())
            .weigher(|_: &String, body: &Bytes| u32::try_from(body.len()).unwrap_or(u32::MAX))
            .max_capacity(MAX_BYTES)
            .time_to_idle(MAX_IDLE)
            .build();
        Self { store, cached }
    }

    /// The decompressed `body` of `job`. Concurrent callers share one read.
    pub(crate) async fn get(&self, job: &Job, body: &SharedBody) -> Result<Bytes, BodyError> {
        let read = async {
            let stored = self.store.get(&body.name).await.map_err(Arc::new)?;
            unpack(job, &stored.ok_or(BodyError::Gone)?).ok_or(BodyError::Corrupt)
        };
        match body.jobs {
            1 => read.await,
            _ => self
                .cached
                .try_get_with_by_ref(&body.name, read)
                .await
                .map_err(Arc::unwrap_or_clone),
        }
    }

    /// Drops a damaged body. The next read may reach an intact replica.
    pub(crate) async fn forget(&self, body: &SharedBody) {
        self.cached.invalidate(&body.name).await;
    }
}

/// Decompresses the `stored` body of `job`. `None` if that fails.
pub(crate) fn unpack(job: &Job, stored: &Bytes) -> Option<Bytes> {
    let size = usize::try_from(job.body_size).ok()?;
    job.packing.unpack(stored, size).ok()
}
