//! Changes the stored list, one shard at a time.

use std::sync::Arc;
use std::time::Duration;

use access::refusal::violations::status;
use futures_util::{StreamExt as _, stream};
use model::{Clock, RecipientKey, Suppression, SuppressionShard, Tenant, Timestamp};
use queue::{ChangeError, QueueError, SuppressionStore};
use suppression::{Rules, SHARDS, Suppressions, shard};
use tokio::sync::Mutex;
use tonic::{Code, Status};

use super::share::Share;

/// The number of tries after conflicting writes to a shard, and the step by which the pause grows.
const MAX_TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(10);
/// The number of shards that are read concurrently.
const READ_CONCURRENCY: usize = 32;
/// A page ends after the shard that brings it to this many suppressions.
const PAGE_SIZE: usize = 1000;

/// The reason why the list could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The queue failed.
    #[error("{0}")]
    Queue(#[from] QueueError),
    /// A shard was written by a newer build, or is corrupt.
    #[error("a part of the suppression list cannot be read: {0}; upgrade ingest")]
    Unreadable(#[from] api::DecodeError),
    /// Every try conflicted with another write.
    #[error("another call changed the suppression list at the same time")]
    Outdated,
    /// The change would exceed the tenant's share of a shard.
    #[error(
        "the tenant has used up its share of the suppression list (some 18 million addresses, fewer with notes \
         or with many lists for one address); use the admin key, or remove some, which makes room after 30 days"
    )]
    TooMany,
}

impl From<WriteError> for Status {
    fn from(error: WriteError) -> Self {
        tracing::warn!(%error, "suppression list not read or changed");
        let refuse = |reason| status(Code::FailedPrecondition, reason, &error.to_string());
        match &error {
            WriteError::Unreadable(_) => refuse("RECORD_UNREADABLE"),
            WriteError::TooMany | WriteError::Queue(QueueError::TooLarge(_)) => {
                refuse("TOO_MANY_SUPPRESSIONS")
            }
            WriteError::Queue(_) | WriteError::Outdated => {
                let problem = "the suppression list could not be read or changed; try again";
                status(Code::Unavailable, "QUEUE_UNAVAILABLE", problem)
            }
        }
    }
}

/// Changes the list; one for the whole service.
pub(crate) struct Writer {
    pub(crate) store: SuppressionStore,
    /// This process's copy of the list. Its own changes apply here at once.
    pub(crate) known: Suppressions,
    pub(crate) rules: Rules,
    pub(crate) clock: Arc<dyn Clock>,
    /// One lock per shard. Changes take turns, so that one tenant's many calls cannot use up the
    /// tries of another.
    turns: Vec<Mutex<()>>,
}

impl Writer {
    pub(crate) fn new(
        store: SuppressionStore,
        known: Suppressions,
        rules: Rules,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { store, known, rules, clock, turns: (0..SHARDS).map(|_| Mutex::default()).collect() }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// The number of the shard for `one`.
    pub(crate) fn shard_of(&self, one: &Suppression) -> u16 {
        self.known.shard_of(one.tenant.as_ref(), one.recipient_key)
    }

    /// Makes a change that adds nothing to shard `number`, and returns what `change` does.
    pub(crate) async fn change<T>(
        &self,
        number: u16,
        change: impl FnMut(&mut SuppressionShard) -> T,
    ) -> Result<T, WriteError> {
        self.change_within(number, None, change).await
    }

    /// Makes a change to shard `number`, unless it exceeds `share`. Tries again if another process was quicker.
    pub(crate) async fn change_within<T>(
        &self,
        number: u16,
        share: Option<Share<'_>>,
        mut change: impl FnMut(&mut SuppressionShard) -> T,
    ) -> Result<T, WriteError> {
        let _turn = self.turns[usize::from(number)].lock().await;
        for tries in 0..MAX_TRIES {
            let (revision, before) = self.read(number).await?;
            let mut now = before.clone();
            let changed = change(&mut now);
            if now == before {
                return Ok(changed);
            }
            shard::tidy(&mut now, &self.rules, self.now());
            if share.is_some_and(|share| !share.allows(&before, &now)) {
                return Err(WriteError::TooMany);
            }
            let bytes = api::encode_shard(&now);
            match self.store.replace(number, bytes, revision).await {
                Ok(()) => {
                    // The real revision may be higher. It arrives with the next update from the queue.
                    self.known.learn(number, revision + 1, &now);
                    return Ok(changed);
                }
                Err(ChangeError::Outdated | ChangeError::Unreadable { .. }) => {
                    tokio::time::sleep(PAUSE * tries).await
                }
                Err(ChangeError::Queue(error)) => return Err(error.into()),
            }
        }
        Err(WriteError::Outdated)
    }

    /// Erases all suppressions and soft bounces of `tenant`, including those that have ended.
    pub(crate) async fn erase(&self, tenant: &Tenant) -> Result<(), WriteError> {
        let erase = |shard: &mut SuppressionShard| {
            shard.suppressions.retain(|known| known.tenant.as_ref() != Some(tenant));
            shard.soft_bounces.retain(|known| known.tenant != *tenant);
        };
        let changes = stream::iter(0..SHARDS).map(|number| self.change(number, erase));
        let changed: Vec<_> = changes.buffer_unordered(READ_CONCURRENCY).collect().await;
        changed.into_iter().collect()
    }

    /// Leaves only the key of `recipient` in the list of `tenant`.
    pub(crate) async fn unname(
        &self,
        tenant: &Tenant,
        recipient: RecipientKey,
    ) -> Result<(), WriteError> {
        let number = self.known.shard_of(Some(tenant), recipient);
        self.change(number, |known| shard::unname(known, tenant, recipient)).await
    }

    /// The records of one recipient in the list of `tenant`, or in the list for all tenants.
    pub(crate) async fn of_recipient(
        &self,
        tenant: Option<&Tenant>,
        recipient: RecipientKey,
    ) -> Result<SuppressionShard, WriteError> {
        let number = self.known.shard_of(tenant, recipient);
        let (_, mut shard) = self.read(number).await?;
        shard::tidy(&mut shard, &self.rules, self.now());
        shard
            .suppressions
            .retain(|known| known.recipient_key == recipient && known.tenant.as_ref() == tenant);
        shard.soft_bounces.retain(|known| {
            let is_counted = !known.bounces.is_empty();
            is_counted && known.recipient_key == recipient && Some(&known.tenant) == tenant
        });
        Ok(shard)
    }

    /// The active suppressions of `tenant`, or of all, starting at shard `from`. Also returns the
    /// first shard of the next page.
    pub(crate) async fn page(
        &self,
        tenant: Option<&Tenant>,
        from: u16,
    ) -> Result<(Vec<Suppression>, Option<u16>), WriteError> {
        let (now, mut page) = (self.now(), Vec::new());
        let shards = (from..SHARDS).filter(|number| self.known.has_any(*number));
        let shards = stream::iter(shards.collect::<Vec<_>>());
        let read = |number| async move { (number, self.read(number).await) };
        let mut shards = shards.map(read).buffered(READ_CONCURRENCY);
        while let Some((number, shard)) = shards.next().await {
            let known = shard?.1.suppressions.into_iter();
            page.extend(known.filter(|known| {
                let is_asked_for = tenant.is_none() || known.tenant.as_ref() == tenant;
                is_asked_for && known.is_in_force(now)
            }));
            if page.len() >= PAGE_SIZE {
                return Ok((page, Some(number + 1)));
            }
        }
        Ok((page, None))
    }

    pub(crate) async fn read(&self, number: u16) -> Result<(u64, SuppressionShard), WriteError> {
        let stored = self.store.read(number).await?;
        let shard = api::decode_shard(stored.bytes)?;
        Ok((stored.revision, shard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_suggest_a_retry() {
        let too_new = api::DecodeError::TooNew { version: 2, readable: 1 };
        let refused = Status::from(WriteError::from(too_new));
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().ends_with("upgrade ingest"), "{refused}");
        let refused = Status::from(WriteError::Outdated);
        assert_eq!(refused.code(), Code::Unavailable);
        assert!(refused.message().ends_with("try again"), "{refused}");
    }
}
