//! Cancelled messages and jobs.
//!
//! A cancellation stays in a KV bucket until no job can need it any more. Every worker keeps a copy
//! of all cancellations and checks it before it sends. A caller only requests the cancellation: the
//! worker that has the job decides and records the end (ADR 4). A waiting job is woken at once, so
//! that a worker finds the cancellation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{
    self,
    kv::{self, Operation, Store},
    stream::Info,
};
use futures_util::StreamExt as _;
use model::{JobId, MessageId, Tenant};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use super::streams::CANCELLED;
use crate::nats::recreated::{creation_time, recreated};
use crate::nats::timeout::with_timeout;
use crate::{JobRef, Publisher, QueueError};

/// The delay before a watch restarts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The timeout for each step of loading the bucket. A server that dies during the load sends no
/// error, and all jobs wait for the first load.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The cache size at which expired cancellations are first removed.
const FIRST_SWEEP: usize = 1024;

/// Requests the cancellation of jobs; cheap to clone.
#[derive(Debug, Clone)]
pub struct Canceller {
    store: Store,
    publisher: Publisher,
}

impl Canceller {
    pub(crate) async fn open(
        jetstream: &jetstream::Context,
        publisher: Publisher,
    ) -> Result<Self, QueueError> {
        let store = jetstream.get_key_value(CANCELLED).await.map_err(QueueError::from_request)?;
        Ok(Self { store, publisher })
    }

    /// Stores the cancellation of a message. It applies to all jobs of the message.
    pub async fn cancel_message(&self, tenant: &Tenant, id: MessageId) -> Result<(), QueueError> {
        self.put(message_key(tenant, id)).await
    }

    /// Stores cancellations for an id that may belong to a message or to a job. The jobs end when
    /// they become due.
    pub async fn cancel_unknown(&self, tenant: &Tenant, id: MessageId) -> Result<(), QueueError> {
        self.put(message_key(tenant, id)).await?;
        self.put(job_key(tenant, JobId::from_bytes(*id.as_bytes()))).await
    }

    /// Stores the cancellation of `job`, and wakes the job if it was waiting at `since`. If you cancel many jobs,
    /// use the same `since` for all, so that the waiting jobs are searched only once.
    pub async fn cancel_job(&self, job: JobRef<'_>, since: Instant) -> Result<(), QueueError> {
        self.put(job_key(job.tenant, job.id)).await?;
        self.publisher.wake(job, since).await
    }

    async fn put(&self, key: String) -> Result<(), QueueError> {
        self.store.put(key, "".into()).await.map(drop).map_err(QueueError::from_request)
    }
}

fn message_key(tenant: &Tenant, id: MessageId) -> String {
    format!("{tenant}.m.{id}")
}

fn job_key(tenant: &Tenant, id: JobId) -> String {
    format!("{tenant}.j.{id}")
}

/// A local cache of all cancellations; cheap to clone.
#[derive(Debug, Clone)]
pub struct Cancellations {
    cache: Arc<RwLock<CancellationCache>>,
    loaded: watch::Sender<bool>,
    retention: Duration,
}

impl Cancellations {
    /// Returns an empty cache and the task that fills it. The bucket keeps entries for `retention`.
    pub(crate) fn follow(
        jetstream: jetstream::Context,
        retention: Duration,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let cancellations =
            Self { cache: Arc::default(), loaded: watch::Sender::new(false), retention };
        (cancellations.clone(), cancellations.run(jetstream))
    }

    /// Waits until the bucket has been loaded once.
    pub async fn loaded(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.loaded.subscribe().wait_for(|loaded| *loaded).await;
    }

    /// Whether `job` or its `message` was cancelled.
    pub fn contains(&self, tenant: &Tenant, message: MessageId, job: JobId) -> bool {
        let cache = self.cache.read();
        let keys = &cache.keys;
        !keys.is_empty()
            && (keys.contains_key(&job_key(tenant, job))
                || keys.contains_key(&message_key(tenant, message)))
    }

    async fn run(self, jetstream: jetstream::Context) {
        loop {
            if let Err(error) = self.watch(&jetstream).await {
                tracing::warn!(%error, "cancellations not followed, trying again");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Loads the bucket, then watches it until the watch ends or the bucket is recreated.
    async fn watch(&self, jetstream: &jetstream::Context) -> Result<(), QueueError> {
        let (entries, mut keys, bucket) = with_timeout(READ_TIMEOUT, open(jetstream)).await??;
        while let Some(key) = with_timeout(READ_TIMEOUT, keys.next()).await? {
            self.insert(key.map_err(QueueError::from_request)?);
        }
        // The keys may have come from a damaged replica. The count is the leader's.
        if (self.cache.read().keys.len() as u64) < bucket.state.messages {
            self.load_from_leader(jetstream, &bucket.config.name).await?;
        }
        self.loaded.send_replace(true);
        let created_at = creation_time(&bucket);
        let is_gone = recreated(jetstream.clone(), bucket.config.name, created_at);
        let mut entries = entries.take_until(Box::pin(is_gone));
        while let Some(entry) = entries.next().await {
            let entry = entry.map_err(QueueError::from_request)?;
            match entry.operation {
                Operation::Put => self.insert(entry.key),
                Operation::Delete | Operation::Purge => self.remove(&entry.key),
            }
        }
        Ok(())
    }

    /// Adds the keys that the leader of `stream` lists. Alone, its pages could skip keys while others expire.
    async fn load_from_leader(
        &self,
        jetstream: &jetstream::Context,
        stream: &str,
    ) -> Result<(), QueueError> {
        let stream =
            jetstream.get_stream_no_info(stream).await.map_err(QueueError::from_request)?;
        let mut subjects =
            stream.info_with_subjects(">").await.map_err(QueueError::from_request)?;
        let prefix = format!("$KV.{CANCELLED}.");
        while let Some(listed) = subjects.next().await {
            let (subject, _) = listed.map_err(QueueError::from_request)?;
            self.insert(subject.trim_start_matches(&prefix).to_owned());
        }
        Ok(())
    }

    fn insert(&self, key: String) {
        self.change(|cache| cache.insert(key, Instant::now(), self.retention));
    }

    fn remove(&self, key: &str) {
        self.change(|cache| cache.keys.remove(key));
    }

    fn change<T>(&self, change: impl FnOnce(&mut CancellationCache) -> T) -> T {
        let mut cache = self.cache.write();
        change(&mut cache)
    }
}

/// Returns a watch of the bucket, its current keys and its stream info. The watch starts before
/// the keys are listed, so that no entry is missed.
async fn open(jetstream: &jetstream::Context) -> Result<(kv::Watch, kv::Keys, Info), QueueError> {
    let store = jetstream.get_key_value(CANCELLED).await;
    let store = store.map_err(QueueError::from_request)?;
    let entries = store.watch_all().await.map_err(QueueError::from_request)?;
    let keys = store.keys().await.map_err(QueueError::from_request)?;
    let status = store.status().await.map_err(QueueError::from_request)?;
    Ok((entries, keys, status.info))
}

/// The keys of the cancellations, each with the time at which it was last received.
#[derive(Debug)]
struct CancellationCache {
    keys: HashMap<String, Instant>,
    /// The size at which expired keys are removed. The bucket does not announce expiry.
    sweep_at: usize,
}

impl Default for CancellationCache {
    fn default() -> Self {
        Self { keys: HashMap::new(), sweep_at: FIRST_SWEEP }
    }
}

impl CancellationCache {
    /// Adds `key`. If a sweep is due, removes the keys that are older than `retention`.
    fn insert(&mut self, key: String, now: Instant, retention: Duration) {
        self.keys.insert(key, now);
        if self.keys.len() >= self.sweep_at {
            self.keys.retain(|_, since| now.saturating_duration_since(*since) < retention);
            // A sweep visits every key and seldom removes any, so wait until the size has doubled.
            self.sweep_at = FIRST_SWEEP.max(2 * self.keys.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn expired_cancellations_are_removed() {
        let mut cache = CancellationCache::default();
        let retention = Duration::from_secs(60);
        let mut now = Instant::now();
        for number in 0..100_000 {
            now += Duration::from_millis(10);
            cache.insert(number.to_string(), now, retention);
            // At most twice the keys of one retention period.
            assert!(cache.keys.len() <= 2 * 6000);
        }
        assert!(cache.keys.contains_key("99999"));
    }

    /// This happens when the bucket is reloaded after an outage.
    #[test]
    fn inserting_known_keys_causes_no_sweep() {
        let mut cache = CancellationCache::default();
        let now = Instant::now();
        let retention = Duration::from_secs(60);
        let many = 64 * FIRST_SWEEP;
        for number in 0..many {
            cache.insert(number.to_string(), now, retention);
        }
        let sweep_at = cache.sweep_at;
        assert!(sweep_at > many);
        for number in 0..many {
            cache.insert(number.to_string(), now, retention);
        }
        assert_eq!(cache.sweep_at, sweep_at);
    }
}
