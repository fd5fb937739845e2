//! The tombstones of erased recipients (ADR 58).
//!
//! The queue cannot remove one job from a batch, or one event from the stream. So every process keeps the tombstones in
//! memory: workers cancel the jobs that they cover, and readers hide the events.
//!
//! The key is `<tenant>.<recipient key>`, and the value is the time of the erasure (RFC 3339).

use std::time::Duration;

use async_nats::jetstream;
use bytes::Bytes;
use model::{Clock as _, Erasure, Job, RecipientKey, SystemClock, Tenant, Timestamp};
use tokio::sync::watch;

use super::streams::{BODY_GRACE, ERASURES};
use super::{reports, webhooks};
use crate::{ChangeError, Directory, Settings};

/// How long after its delivery a message may still cause an event that names its recipient, such as a complaint.
const LATE_EVENTS: Duration = Duration::from_secs(90 * 86_400);
/// How often expired tombstones are dropped from memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// How long the queue keeps what it cannot erase.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// A job or a body, from its acceptance.
    pub mail: Duration,
    /// An event.
    pub events: Duration,
    /// A request of a webhook.
    pub webhooks: Duration,
    /// A report that a person should read.
    pub reports: Duration,
}

/// All tombstones. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Erasures {
    known: Directory<Erasure>,
    retention: Retention,
}

impl Erasures {
    /// No tombstones, and the task that follows the bucket.
    pub(crate) fn follow(
        jetstream: jetstream::Context,
        settings: &Settings,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (known, watching) = Directory::follow(jetstream, ERASURES, decode);
        let retention = Retention {
            mail: settings.body_age + BODY_GRACE,
            events: settings.event_age,
            webhooks: webhooks::MAX_AGE,
            reports: reports::UNREAD_AGE,
        };
        let sweeping = sweep(known.clone(), age(retention.mail, settings));
        let following = async {
            tokio::join!(watching, sweeping);
        };
        (Self { known, retention }, following)
    }

    /// Resolves when the bucket has been read once.
    pub async fn loaded(&self) {
        self.known.loaded().await;
    }

    /// Notifies of every change, with a growing number.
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
        let (tenant, recipient) = (erasure.tenant.as_str(), erasure.recipient);
        if self.erased_at(tenant, recipient) >= Some(erasure.at) {
            return Ok(());
        }
        let (key, value) = (key(tenant, recipient), erasure.at.to_string().into_bytes());
        self.known.force_put(&key, value).await.map(drop)
    }
}

/// How long a tombstone is kept: until the mail that it covers has left, and its last event has expired.
pub(super) fn age(longest_stay: Duration, settings: &Settings) -> Duration {
    longest_stay + LATE_EVENTS + settings.event_age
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

fn decode(key: &str, value: &Bytes) -> Result<Erasure, String> {
    let read = || {
        let (tenant, recipient) = key.split_once('.')?;
        let recipient = u64::from_str_radix(recipient, 16).ok()?;
        Some(Erasure {
            tenant: tenant.parse().ok()?,
            recipient: RecipientKey::from_bytes(recipient.to_be_bytes()),
            at: std::str::from_utf8(value).ok()?.parse().ok()?,
        })
    };
    read().ok_or_else(|| "is not a tombstone".to_owned())
}
