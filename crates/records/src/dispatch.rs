//! Passes the updates of one bucket's watch to the kinds that own their keys.
//!
//! Invariant: a kind that is followed later misses nothing. Until then, its records are kept as bytes.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use queue::{BucketName, BucketUpdate, Listing};

/// The cache of one kind of record, with its type erased.
pub(crate) trait KindCache: Send + Sync {
    /// Applies a change if `key` is of this kind, and returns whether it is. `None` removes the record.
    fn apply_change(&self, key: &str, revision: u64, bytes: Option<&Bytes>) -> bool;
    /// Drops the records that `listing` lacks, and counts as loaded from now on.
    fn catch_up(&self, listing: &Listing);
    /// Drops all records, and returns their number.
    fn clear(&self) -> usize;
}

/// The followers of one bucket.
pub(crate) struct Dispatcher {
    bucket: BucketName,
    followers: Vec<Arc<dyn KindCache>>,
    /// The revision and the bytes of each record that no follower owns.
    unclaimed: HashMap<String, (u64, Bytes)>,
    created_at: Option<i64>,
    is_loaded: bool,
}

impl Dispatcher {
    pub(crate) fn new(bucket: BucketName, first: Arc<dyn KindCache>) -> Self {
        Self {
            bucket,
            followers: vec![first],
            unclaimed: HashMap::new(),
            created_at: None,
            is_loaded: false,
        }
    }

    pub(crate) fn add(&mut self, follower: Arc<dyn KindCache>) {
        self.unclaimed
            .retain(|key, (revision, bytes)| !follower.apply_change(key, *revision, Some(&*bytes)));
        if self.is_loaded {
            follower.catch_up(&Listing::default());
        }
        self.followers.push(follower);
    }

    pub(crate) fn apply(&mut self, update: BucketUpdate) {
        match update {
            BucketUpdate::Opened { created_at } => {
                if self.created_at.replace(created_at).is_some_and(|before| before != created_at) {
                    self.clear();
                }
            }
            BucketUpdate::Entry { key, revision, bytes } => {
                if self
                    .followers
                    .iter()
                    .any(|follower| follower.apply_change(&key, revision, bytes.as_ref()))
                {
                    return;
                }
                match bytes {
                    // A copy does not keep the connection's whole buffer alive.
                    Some(bytes) => {
                        self.unclaimed.insert(key, (revision, Bytes::copy_from_slice(&bytes)))
                    }
                    None => self.unclaimed.remove(&key),
                };
            }
            BucketUpdate::CaughtUp(listing) => {
                self.unclaimed.retain(|key, (revision, _)| !listing.lacks(key, *revision));
                self.followers.iter().for_each(|follower| follower.catch_up(&listing));
                self.is_loaded = true;
            }
        }
    }

    /// Forgets the records of a bucket that was lost. Its successor restarts the revisions.
    fn clear(&mut self) {
        self.unclaimed.clear();
        let records: usize = self.followers.iter().map(|follower| follower.clear()).sum();
        if records > 0 {
            tracing::error!(
                records,
                bucket = self.bucket.as_str(),
                "a nats-server has lost its data; create the entries of this bucket again, for example with postrider apply"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use api::v1::TlsExemption;
    use model::DirectoryRecord;

    use super::*;
    use crate::Kind as _;
    use crate::cache::Cache;

    fn exemption(domain: &str, revision: u64) -> BucketUpdate {
        let bytes = Some(TlsExemption::default().to_stored().into());
        BucketUpdate::Entry { key: format!("setting.tls-exemption.{domain}"), revision, bytes }
    }

    fn removal(domain: &str, revision: u64) -> BucketUpdate {
        BucketUpdate::Entry {
            key: format!("setting.tls-exemption.{domain}"),
            revision,
            bytes: None,
        }
    }

    fn keys<K: crate::Kind>(cache: &Cache<K>) -> Vec<String> {
        cache.scan("", usize::MAX, |key, _| key.clone())
    }

    #[test]
    fn a_kind_that_is_followed_later_misses_nothing() {
        let directory = Arc::new(Cache::<DirectoryRecord>::new());
        let exemptions = Arc::new(Cache::<TlsExemption>::new());
        let mut dispatch =
            Dispatcher::new(BucketName::Directory, Arc::<Cache<_>>::clone(&directory));
        dispatch.apply(exemption("a.example", 1));
        dispatch.apply(exemption("b.example", 2));
        dispatch.apply(BucketUpdate::CaughtUp(Listing::default()));
        dispatch.apply(removal("b.example", 3));
        dispatch.add(Arc::<Cache<_>>::clone(&exemptions));
        assert_eq!(*exemptions.changes.borrow(), 1, "it is loaded");
        dispatch.apply(exemption("c.example", 4));
        assert_eq!(keys(&exemptions), ["a.example", "c.example"]);
        assert_eq!(
            (keys(&directory).len(), *directory.changes.borrow()),
            (0, 1),
            "the other kind sees nothing"
        );
    }

    #[test]
    fn a_recreated_bucket_restarts_its_revisions() {
        let exemptions = Arc::new(Cache::<TlsExemption>::new());
        let mut dispatch =
            Dispatcher::new(BucketName::Directory, Arc::<Cache<_>>::clone(&exemptions));
        dispatch.apply(BucketUpdate::Opened { created_at: 1 });
        dispatch.apply(exemption("a.example", 500));
        dispatch.apply(BucketUpdate::Opened { created_at: 1 });
        dispatch.apply(removal("a.example", 499));
        assert_eq!(keys(&exemptions), ["a.example"], "a stale revision");
        dispatch.apply(BucketUpdate::Opened { created_at: 2 });
        assert!(keys(&exemptions).is_empty());
        dispatch.apply(exemption("a.example", 1));
        assert_eq!(keys(&exemptions), ["a.example"]);
    }
}
