//! The tombstones of erased recipients (ADR 58).
//!
//! The queue cannot remove one job from a batch, or one event from the stream. So every process keeps the tombstones in
//! memory: workers cancel the jobs that they cover, and readers hide the events.
//!
//! The key is `<tenant>.<recipient key>`, and the value is the time of the erasure (RFC 3339).

use std::time::Duration;

use bytes::Bytes;
use model::{Clock as _, Erasure, Job, RecipientKey, SystemClock, Tenant, Timestamp};
use queue::{BucketName, ChangeError, Queue, Retention};
use runtime::Tasks;
use tokio::sync::watch;

use crate::{Directory, Kind};

/// How often expired tombstones are dropped from memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// All tombstones. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Erasures {
    known: Directory<Erasure>,
    retention: Retention,
}

impl Erasures {
    /// Uses the tombstones in `known`, and drops the expired ones in `tasks`.
    pub(crate) fn start(known: Directory<Erasure>, queue: &Queue, tasks: &Tasks) -> Self {
        let retention = queue.retention();
        tasks.spawn_until_shutdown(
            "drop expired tombstones",
            sweep(known.clone(), retention.tombstones()),
        );
        Self { known, retention }
    }

    /// Notifies of every change. The value is a change counter.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.known.changes()
    }

    /// How long erased mail can stay in the queue.
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// When `recipient` was last erased from the data of `tenant`.
    pub fn erased_at(&self, tenant: &str, recipient: RecipientKey) -> Option<Timestamp> {
        if !self.known.has_any(tenant) {
            return None;
        }
        Some(self.known.get(&key(tenant, recipient))?.value.ok()?.at)
    }

    /// Whether mail to `recipient` that was accepted at this time is erased.
    pub fn erased_since(
        &self,
        tenant: &Tenant,
        recipient: RecipientKey,
        accepted_at: Timestamp,
    ) -> bool {
        self.erased_at(tenant.as_str(), recipient) >= Some(accepted_at)
    }

    /// Whether `job` is erased.
    pub fn covers(&self, job: &Job) -> bool {
        self.erased_since(&job.tenant, job.recipient_key, job.accepted_at)
    }

    /// The tombstones of `tenant`, or of all tenants.
    pub fn list(&self, tenant: Option<&Tenant>) -> Vec<Erasure> {
        let prefix = tenant.map_or_else(String::new, |tenant| format!("{tenant}."));
        let records = self.known.list(&prefix).into_iter();
        let readable = records.filter_map(|(_, record)| record.value.ok());
        readable.map(|erasure| Erasure::clone(&erasure)).collect()
    }

    /// Stores a tombstone. This process sees it at once. A later one for the same recipient stays.
    pub async fn add(&self, erasure: &Erasure) -> Result<(), ChangeError> {
        let tenant = erasure.tenant.as_str();
        let recipient = erasure.recipient;
        if self.erased_at(tenant, recipient) >= Some(erasure.at) {
            return Ok(());
        }
        self.known.set(&key(tenant, recipient), erasure).await.map(drop)
    }
}

/// Drops expired tombstones from memory, for ever.
async fn sweep(known: Directory<Erasure>, age: Duration) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let oldest = SystemClock.now().saturating_sub(age);
        known.forget(|erasure| oldest.as_ref().is_ok_and(|oldest| erasure.at < *oldest));
    }
}

fn key(tenant: &str, recipient: RecipientKey) -> String {
    format!("{tenant}.{recipient}")
}

impl Kind for Erasure {
    const BUCKET: BucketName = BucketName::Erasures;

    fn from_stored(key: &str, value: &Bytes) -> Result<Self, String> {
        let read = || {
            let (tenant, recipient) = key.split_once('.')?;
            let recipient = u64::from_str_radix(recipient, 16).ok()?;
            Some(Self {
                tenant: tenant.parse().ok()?,
                recipient: RecipientKey::from_bytes(recipient.to_be_bytes()),
                at: std::str::from_utf8(value).ok()?.parse().ok()?,
            })
        };
        read().ok_or_else(|| "is not a tombstone".to_owned())
    }

    fn to_stored(&self) -> Vec<u8> {
        self.at.to_string().into_bytes()
    }
}
