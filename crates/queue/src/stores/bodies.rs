//! Stores a body once for all jobs of its message, and removes it when they have ended (ADR 74).
//!
//! A body's name is `<day>.<tenant>.<id>.<bytes>`, where `<day>` is the day on which its jobs expire. The stream `BODIES`
//! has these subjects:
//!
//! - `body.<name>.part.<number>`: the content.
//! - `body.<name>.ended`: one bit for each job, which is set when the job has ended.
//!
//! Invariant: a body is removed only if the bits of all its jobs are stored, or after its jobs have expired.

mod ended_jobs;
mod share;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::stream::{Config, StorageType, Stream};
use async_nats::{HeaderMap, jetstream};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{ByteSize, Clock as _, MessageId, SystemClock, Tenant, Timestamp, day_number};

use self::ended_jobs::PendingEndedJobs;
pub(crate) use self::share::Shares;
use super::streams::BODY_GRACE;
use crate::nats::browse::last_from_any;
use crate::nats::commit::{self, Entry};
use crate::{QueueError, Settings};

const BODIES: &str = "BODIES";
/// The size of each part but the last.
const PART_BYTES: usize = 256 << 10;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// The stream of bodies. `max_age` is the longest time for which a job can need one.
pub(crate) fn stream(max_age: Duration, settings: &Settings) -> Config {
    Config {
        name: BODIES.to_owned(),
        subjects: vec!["body.>".to_owned()],
        max_messages_per_subject: 1,
        max_age,
        storage: StorageType::File,
        num_replicas: settings.replicas,
        allow_direct: true,
        ..Config::default()
    }
}

/// Why a body was not stored.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The tenant's bodies would exceed this storage quota.
    #[error("the tenant's bodies would exceed its share of {0}")]
    OverShare(ByteSize),
    /// The queue failed.
    #[error(transparent)]
    Queue(#[from] QueueError),
}

/// The bodies that are stored apart from their jobs; cheap to clone.
#[derive(Clone)]
pub struct SharedBodies {
    jetstream: jetstream::Context,
    stream: Stream<()>,
    shares: Arc<Shares>,
    unrecorded: Arc<PendingEndedJobs>,
    max_age: Duration,
}

impl std::fmt::Debug for SharedBodies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedBodies").finish_non_exhaustive()
    }
}

impl SharedBodies {
    pub(crate) async fn open(
        jetstream: jetstream::Context,
        shares: Arc<Shares>,
        max_age: Duration,
    ) -> Result<Self, QueueError> {
        let stream = jetstream.get_stream_no_info(BODIES).await;
        let stream = stream.map_err(QueueError::from_request)?;
        Ok(Self { jetstream, stream, shares, unrecorded: Arc::default(), max_age })
    }

    /// Stores `content` for jobs that expire at `expires_at`, and returns its name. When this returns, the body is as
    /// safe as a published job.
    pub async fn put(
        &self,
        tenant: &Tenant,
        expires_at: Timestamp,
        content: &Bytes,
    ) -> Result<String, PutError> {
        let day = day_number(expires_at);
        let bytes = content.len();
        self.shares.reserve(tenant, bytes as u64, self.bytes_of(tenant)).await?;
        let name = format!("{day}.{tenant}.{}.{bytes}", MessageId::fresh());
        let Err(error) = self.write(&name, content).await else {
            return Ok(name);
        };
        if let Err(error) = self.remove(&name).await {
            tracing::debug!(%error, "partly stored body not removed, it stays until it expires");
        }
        // No job names the body yet, so even after a timeout the message is certainly not queued.
        Err(PutError::Queue(if error.is_transient() {
            QueueError::Refused(error.into())
        } else {
            error
        }))
    }

    /// The body with this name. `None` if it is gone.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, QueueError> {
        let size = size_in(name).unwrap_or_default();
        let mut content = Vec::new();
        for number in 0..size.div_ceil(PART_BYTES) {
            match self.part(name, number).await? {
                Some(part) => content.extend_from_slice(&part),
                None => return Ok(None),
            }
        }
        Ok(Some(content.into_boxed_slice().into()))
    }

    /// The first 256 KiB of a body. `None` if it is gone.
    pub async fn beginning(&self, name: &str) -> Result<Option<Bytes>, QueueError> {
        self.part(name, 0).await
    }

    /// Removes the bodies whose jobs have expired, forever. Any number of processes may run this.
    pub async fn keep_removing_expired(self) {
        loop {
            // nats-server ends a job's wait by real time, so use the system clock.
            if let Err(error) = self.remove_expired(SystemClock.now()).await {
                tracing::info!(%error, "expired bodies not removed, trying later");
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Removes everything about the bodies whose jobs expired on an earlier day than that of `now`.
    pub async fn remove_expired(&self, now: Timestamp) -> Result<(), QueueError> {
        let day = |ago: Duration| day_number(now.checked_sub(ago).unwrap_or_default());
        // The stream's `max_age` has already removed older bodies.
        for day in day(self.max_age + BODY_GRACE)..day(BODY_GRACE) {
            self.purge(format!("body.{day}.>")).await?;
        }
        Ok(())
    }

    async fn write(&self, name: &str, content: &Bytes) -> Result<(), QueueError> {
        for (number, part) in content.chunks(PART_BYTES).enumerate() {
            let subject = part_subject(name, number);
            let payload = content.slice_ref(part);
            let part = Entry { subject, headers: HeaderMap::new(), payload };
            commit::publish_one(&self.jetstream, &part).await?;
        }
        Ok(())
    }

    async fn part(&self, name: &str, number: usize) -> Result<Option<Bytes>, QueueError> {
        let subject = part_subject(name, number);
        Ok(last_from_any(&self.stream, &subject).await?.map(|part| part.payload))
    }

    /// Removes the content. The bitmap of ended jobs stays, so that duplicates of them are
    /// recognized.
    async fn remove(&self, name: &str) -> Result<(), QueueError> {
        self.purge(format!("body.{name}.part.*")).await
    }

    async fn purge(&self, filter: String) -> Result<(), QueueError> {
        self.stream.purge().filter(filter).await.map(drop).map_err(QueueError::from_request)
    }

    /// The total size of each tenant's bodies, by the tenant's name.
    pub async fn bytes_by_tenant(&self) -> Result<HashMap<String, u64>, QueueError> {
        self.sum_sizes("*").await
    }

    async fn bytes_of(&self, tenant: &Tenant) -> Result<u64, QueueError> {
        Ok(self.sum_sizes(tenant.as_str()).await?.into_values().sum())
    }

    /// Adds up the bodies that the stream's leader lists, by tenant. `tenants` is a name or `*`.
    async fn sum_sizes(&self, tenants: &str) -> Result<HashMap<String, u64>, QueueError> {
        let first_parts = part_subject(&format!("*.{tenants}.*.*"), 0);
        let subjects = self.stream.info_with_subjects(first_parts).await;
        let subjects = subjects.map_err(QueueError::from_request)?;
        let sums = subjects.try_fold(HashMap::<String, u64>::new(), |mut sums, (subject, _)| {
            if let Some((tenant, size)) = tenant_and_size(&subject) {
                *sums.entry(tenant.to_owned()).or_default() += size as u64;
            }
            std::future::ready(Ok(sums))
        });
        sums.await.map_err(QueueError::from_request)
    }
}

/// The tenant and the size of a body, from the subject of its first part.
fn tenant_and_size(subject: &str) -> Option<(&str, usize)> {
    let name = subject.strip_prefix("body.")?.strip_suffix(".part.0")?;
    Some((name.split('.').nth(1)?, size_in(name)?))
}

fn part_subject(name: &str, number: usize) -> String {
    format!("body.{name}.part.{number}")
}

/// The size of the body with this name.
fn size_in(name: &str) -> Option<usize> {
    name.rsplit('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subject_of_a_first_part_has_the_tenant_and_the_size() {
        let name = "20818.acme.01abc.300000";
        assert_eq!(tenant_and_size(&part_subject(name, 0)), Some(("acme", 300_000)));
        assert_eq!(tenant_and_size(&part_subject(name, 1)), None);
    }
}
