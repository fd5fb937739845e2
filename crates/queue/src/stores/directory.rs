//! Records that every process follows and keeps in memory: tenants, API keys, sending domains and operators' orders.
//!
//! The records are in a KV bucket. Their format is opaque here: a [`Decode`] function runs after
//! each change. A record that cannot be decoded is kept as unreadable, so that callers do not
//! mistake it for missing.
//!
//! A removed record leaves a marker in the bucket, which is purged after at least [`REREAD_INTERVAL`]. Each process reads
//! the whole bucket again at that interval, so one that has missed a marker still drops the record.

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::kv::{self, Operation, Store, UpdateErrorKind};
use async_nats::jetstream::stream::Info;
use async_nats::jetstream::{self, kv::CreateErrorKind};
use bytes::Bytes;
use futures_util::{StreamExt as _, future};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::QueueError;
use crate::nats::recreated::{creation_time, recreated};
use crate::nats::timeout::with_timeout;

/// The delay before an ended watch is restarted.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The timeout for opening the bucket, and for each entry of the initial read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the whole bucket is read, and how long a marker stays at least.
const REREAD_INTERVAL: Duration = Duration::from_secs(20 * 60);

/// Decodes the bytes of a record, or says why it cannot.
pub type Decode<T> = fn(&str, &Bytes) -> Result<T, String>;

/// The record of a key.
#[derive(Debug)]
pub struct Record<T> {
    /// Grows with every change.
    pub revision: u64,
    /// The value, or why it cannot be read.
    pub value: Result<Arc<T>, Arc<str>>,
}

impl<T> Clone for Record<T> {
    fn clone(&self) -> Self {
        let (revision, value) = (self.revision, self.value.clone());
        Self { revision, value }
    }
}

/// Why the directory was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Another writer has changed the record in the meantime.
    #[error("the record was changed concurrently")]
    Outdated,
    /// The servers did not acknowledge the change.
    #[error("change the directory: {0}")]
    Queue(#[source] QueueError),
}

/// All records of a bucket. Cheap to clone.
#[derive(Debug)]
pub struct Directory<T> {
    jetstream: jetstream::Context,
    bucket: &'static str,
    decode: Decode<T>,
    cache: Arc<RwLock<Cache<T>>>,
    /// Counts changes. It is 0 until the initial read has ended.
    changes: watch::Sender<u64>,
}

impl<T> Clone for Directory<T> {
    fn clone(&self) -> Self {
        Self {
            jetstream: self.jetstream.clone(),
            bucket: self.bucket,
            decode: self.decode,
            cache: Arc::clone(&self.cache),
            changes: self.changes.clone(),
        }
    }
}

/// The content of the bucket, in this process's memory.
#[derive(Debug)]
struct Cache<T> {
    /// When the bucket was created, in Unix milliseconds. A recreated bucket restarts its
    /// revisions.
    created_at: Option<i64>,
    records: Records<T>,
}

/// The records by key. A removed record keeps its revision, so that stale updates are ignored.
type Records<T> = BTreeMap<String, (u64, Option<Record<T>>)>;

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { created_at: None, records: Records::new() }
    }
}

impl<T> Cache<T> {
    /// Clears the cache if its records are from a bucket with another creation time.
    fn clear_if_recreated(&mut self, bucket: &str, created_at: i64) {
        if self.created_at.replace(created_at) != Some(created_at) && !self.records.is_empty() {
            tracing::error!(
                records = self.records.len(),
                bucket,
                "a nats-server has lost its data; create the entries of this bucket again, for example with postrider apply"
            );
            self.records.clear();
        }
    }

    /// Applies an update if it is newer than the cached revision. Returns whether it was applied.
    fn apply(&mut self, key: String, revision: u64, record: Option<Record<T>>) -> bool {
        let is_old = |(cached, _): &(u64, Option<Record<T>>)| *cached >= revision;
        if self.records.get(&key).is_some_and(is_old) {
            return false;
        }
        self.records.insert(key, (revision, record));
        true
    }

    /// Drops the records that `read` would have found if they still existed.
    fn drop_missing(&mut self, read: &Read) {
        self.records
            .retain(|key, (revision, _)| *revision > read.last_revision || read.keys.contains(key));
    }
}

/// What a read of the whole bucket has found.
#[derive(Default)]
struct Read {
    keys: HashSet<String>,
    /// The key and revision of each old marker.
    markers: Vec<(String, u64)>,
    last_revision: u64,
}

impl<T: Send + Sync + 'static> Directory<T> {
    /// An empty directory, and the task that watches the bucket.
    pub(crate) fn follow(
        jetstream: jetstream::Context,
        bucket: &'static str,
        decode: Decode<T>,
    ) -> (Self, impl Future<Output = ()> + Send + use<T>) {
        let directory = Self {
            jetstream,
            bucket,
            decode,
            cache: Arc::new(RwLock::default()),
            changes: watch::Sender::new(0),
        };
        (directory.clone(), directory.watch_forever())
    }

    /// Resolves when the initial read of the bucket has ended.
    pub async fn loaded(&self) {
        // This cannot fail, because `self` owns a sender.
        let _ = self.changes.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Notifies of every change, with a growing number.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The record of `key`.
    pub fn get(&self, key: &str) -> Option<Record<T>> {
        let cache = self.cache.read();
        cache.records.get(key)?.1.clone()
    }

    /// Whether any key begins with `prefix`.
    pub fn has_any(&self, prefix: &str) -> bool {
        let cache = self.cache.read();
        with_prefix(&cache.records, prefix).next().is_some()
    }

    /// The records whose keys begin with `prefix`, in the order of their keys.
    pub fn list(&self, prefix: &str) -> Vec<(String, Record<T>)> {
        let cache = self.cache.read();
        let found = with_prefix(&cache.records, prefix);
        found.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    /// Stores a record, and returns its revision. It replaces the record with the revision `based_on`, or creates a
    /// new one. This process sees it at once.
    pub async fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        based_on: Option<u64>,
    ) -> Result<u64, ChangeError> {
        let bytes = Bytes::from(bytes);
        let store = self.store().await?;
        let revision = match based_on {
            Some(based_on) => {
                let updated = store.update(key, bytes.clone(), based_on).await;
                updated.map_err(|error| match error.kind() {
                    UpdateErrorKind::WrongLastRevision => ChangeError::Outdated,
                    _ => refused(error),
                })?
            }
            None => {
                let created = store.create(key, bytes.clone()).await;
                created.map_err(|error| match error.kind() {
                    CreateErrorKind::AlreadyExists => ChangeError::Outdated,
                    _ => refused(error),
                })?
            }
        };
        self.apply(key.to_owned(), revision, Some(&bytes));
        Ok(revision)
    }

    /// Removes the record with this revision.
    pub async fn remove(&self, key: &str, revision: u64) -> Result<(), ChangeError> {
        let store = self.store().await?;
        let removed = store.delete_expect_revision(key, Some(revision)).await;
        removed.map_err(|error| match error.kind() {
            UpdateErrorKind::WrongLastRevision => ChangeError::Outdated,
            _ => refused(error),
        })?;
        self.apply(key.to_owned(), revision + 1, None);
        Ok(())
    }

    /// As [`put`](Self::put), but replaces any revision, so that concurrent changes cannot make it fail.
    pub async fn force_put(&self, key: &str, bytes: Vec<u8>) -> Result<u64, ChangeError> {
        let (store, bytes) = (self.store().await?, Bytes::from(bytes));
        let revision = store.put(key, bytes.clone()).await.map_err(refused)?;
        self.apply(key.to_owned(), revision, Some(&bytes));
        Ok(revision)
    }

    /// As [`remove`](Self::remove), but also removes a revision that is newer than `seen`.
    pub async fn force_remove(&self, key: &str, seen: u64) -> Result<(), ChangeError> {
        self.store().await?.delete(key).await.map_err(refused)?;
        self.apply(key.to_owned(), seen + 1, None);
        Ok(())
    }

    /// Drops the records that have expired in the bucket from this process's memory, because a watch does not report
    /// expiry. Returns how many records remain.
    pub fn forget(&self, has_expired: impl Fn(&T) -> bool) -> usize {
        let records = &mut self.cache.write().records;
        records.retain(|_, (_, record)| {
            let value = record.as_ref().and_then(|record| record.value.as_ref().ok());
            value.is_some_and(|value| !has_expired(value))
        });
        records.len()
    }

    async fn store(&self) -> Result<Store, ChangeError> {
        let store = self.jetstream.get_key_value(self.bucket).await;
        store.map_err(refused)
    }

    async fn watch_forever(self) {
        let mut old_below = 0;
        loop {
            old_below = self.watch(old_below).await.unwrap_or_else(|error| {
                tracing::warn!(bucket = self.bucket, %error, "records not followed, trying again");
                0
            });
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Reads the bucket, purges the markers with a revision below `old_below`, and watches it until the watch ends, the
    /// bucket is recreated, or it is time to read it again. Returns the next `old_below`.
    async fn watch(&self, old_below: u64) -> Result<u64, QueueError> {
        let (store, mut entries, bucket) =
            with_timeout(READ_TIMEOUT, open(&self.jetstream, self.bucket)).await??;
        let created_at = creation_time(&bucket);
        self.cache.write().clear_if_recreated(self.bucket, created_at);
        let mut read = Read::default();
        let mut is_current = bucket.state.messages == 0;
        while !is_current {
            let Some(entry) = with_timeout(READ_TIMEOUT, entries.next()).await? else {
                return Ok(0);
            };
            let entry = entry.map_err(QueueError::from_request)?;
            (is_current, read.last_revision) = (entry.seen_current, entry.revision);
            read.keys.insert(entry.key.clone());
            if entry.operation != Operation::Put && entry.revision < old_below {
                read.markers.push((entry.key.clone(), entry.revision));
            }
            self.apply_entry(entry);
        }
        self.cache.write().drop_missing(&read);
        self.changes.send_modify(|count| *count += 1);

        let stream = format!("KV_{}", self.bucket);
        let is_gone = recreated(self.jetstream.clone(), stream, created_at);
        let mut entries = entries.take_until(Box::pin(is_gone));
        let following = async {
            while let Some(entry) = entries.next().await {
                self.apply_entry(entry.map_err(QueueError::from_request)?);
            }
            Ok(0)
        };
        let purging = async {
            purge(&store, read.markers).await;
            future::pending().await
        };
        tokio::select! {
            ended = following => ended,
            never = purging => never,
            () = tokio::time::sleep(REREAD_INTERVAL) => Ok(read.last_revision),
        }
    }

    fn apply_entry(&self, entry: kv::Entry) {
        let bytes = match entry.operation {
            Operation::Put => Some(&entry.value),
            Operation::Delete | Operation::Purge => None,
        };
        self.apply(entry.key, entry.revision, bytes);
    }

    /// Decodes an update, caches it and notifies subscribers. `None` removes the record.
    fn apply(&self, key: String, revision: u64, bytes: Option<&Bytes>) {
        let record = bytes.map(|bytes| {
            let value = (self.decode)(&key, bytes).map(Arc::new);
            if let Err(error) = &value {
                tracing::error!(bucket = self.bucket, key, error, "record cannot be read");
            }
            let value = value.map_err(Arc::from);
            Record { revision, value }
        });
        let mut cache = self.cache.write();
        let is_new = cache.apply(key, revision, record);
        if !is_new {
            return;
        }
        // Do not notify during the initial read: a count above 0 means "loaded".
        self.changes.send_if_modified(|count| {
            let is_loaded = *count > 0;
            *count += u64::from(is_loaded);
            is_loaded
        });
    }
}

fn with_prefix<'a, T>(
    records: &'a Records<T>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a Record<T>)> {
    let from = (Bound::Included(prefix), Bound::Unbounded);
    records
        .range::<str, _>(from)
        .take_while(move |(key, _)| key.starts_with(prefix))
        .filter_map(|(key, (_, record))| Some((key, record.as_ref()?)))
}

/// Purges `markers`, but no record that has replaced one of them. After an error, the rest is left to the next read.
async fn purge(store: &Store, markers: Vec<(String, u64)>) {
    for (key, revision) in markers {
        let purge = store.stream.purge().filter(format!("{}{key}", store.prefix));
        if let Err(error) = purge.sequence(revision + 1).await {
            return tracing::debug!(bucket = store.name, %error, "old markers not purged");
        }
    }
}

/// Watches the bucket from its first revision, including deletions. Also returns its stream info.
async fn open(
    jetstream: &jetstream::Context,
    bucket: &str,
) -> Result<(Store, kv::Watch, Info), QueueError> {
    let store = jetstream.get_key_value(bucket).await;
    let store = store.map_err(QueueError::from_request)?;
    let entries = store.watch_all_from_revision(1).await;
    let entries = entries.map_err(QueueError::from_request)?;
    let status = store.status().await.map_err(QueueError::from_request)?;
    Ok((store, entries, status.info))
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> ChangeError {
    ChangeError::Queue(QueueError::from_request(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_derived_value_is_computed_once_for_each_change() {
        // The test sends no request, so it needs no server.
        let client = async_nats::ConnectOptions::new().retry_on_initial_connect();
        let client = client.connect("127.0.0.1:1").await.unwrap();
        let decode: Decode<usize> = |_, bytes| Ok(bytes.len());
        let (directory, _) = Directory::follow(jetstream::new(client), "test", decode);
        directory.changes.send_modify(|count| *count += 1);
        let count = crate::Derived::new(directory.clone(), |records| records.list("").len());
        let put = |key: &str, revision| {
            let bytes = Some(Bytes::from_static(b"order"));
            directory.apply(key.to_owned(), revision, bytes.as_ref());
        };
        put("a", 1);
        let first = count.get();
        assert!(Arc::ptr_eq(&first, &count.get()), "nothing has changed");
        put("a", 1);
        assert!(Arc::ptr_eq(&first, &count.get()), "a stale revision");
        put("b", 2);
        assert_eq!((*first, *count.get()), (1, 2));
    }

    #[test]
    fn a_recreated_bucket_restarts_its_revisions() {
        let record = || {
            let value = Ok(Arc::new("a key"));
            Some(Record { revision: 1, value })
        };
        let mut cache = Cache::default();
        cache.clear_if_recreated("directory", 1);
        assert!(cache.apply("acme.example".into(), 500, record()));
        cache.clear_if_recreated("directory", 1);
        assert!(!cache.apply("acme.example".into(), 499, None), "a stale revision");
        cache.clear_if_recreated("directory", 2);
        assert!(with_prefix(&cache.records, "acme").next().is_none());
        assert!(cache.apply("acme.example".into(), 1, record()));
    }
}
