//! Stores large bodies, and removes each when its last job has ended (ADR 9).
//!
//! The stream `LARGE_BODIES` has two kinds of records:
//!
//! - `large.body.<tenant>.<message>.<bytes>.<name>`: the ids of the body's jobs. Empty until they are published.
//! - `large.ended.<tenant>.<message>.<job>`: the event that ended a job.
//!
//! Invariant: a body is removed only if its jobs are listed and each has a recorded end, or by the sweep. Every
//! writer checks this after its own write, so the last one removes the body.

mod objects;
mod share;
mod sweep;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_TTL;
use async_nats::jetstream::stream::{Config, StorageType, Stream};
use async_nats::{HeaderMap, jetstream};
use bytes::Bytes;
use model::{ByteSize, Job, JobId, MessageId, Tenant, Timestamp};
use tokio::sync::Semaphore;

use self::objects::{Objects, subjects};
pub(crate) use self::share::Shares;
use crate::jobs::publish::schedules::last;
use crate::nats::commit::{self, Entry};
use crate::{QueueError, Settings};

pub(crate) const LARGE_BODIES: &str = "LARGE_BODIES";

/// How much later than a job its duplicate can expire: a call can be repeated for 25 hours (ADR 12).
const DUPLICATE_GRACE: Duration = Duration::from_secs(26 * 3600);
/// Limits the requests to nats-server if many jobs end at once, as in a cancelled campaign.
const CONCURRENCY: usize = 16;

/// The stream of records. `max_age` is that of the bodies.
pub(crate) fn stream(max_age: Duration, settings: &Settings) -> Config {
    Config {
        name: LARGE_BODIES.to_owned(),
        subjects: vec!["large.>".to_owned()],
        max_messages_per_subject: 1,
        allow_message_ttl: true,
        max_age,
        storage: StorageType::File,
        num_replicas: settings.replicas,
        ..Config::default()
    }
}

/// Identifies a large body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeBody {
    /// The tenant whose share it counts against.
    pub tenant: Tenant,
    /// Its message. A message has several bodies if its call was repeated.
    pub message: MessageId,
    /// Its size in bytes.
    pub bytes: u64,
    /// Its name in jobs and in the object store: `<expiry>/<message>/<unique id>`.
    pub name: String,
}

impl LargeBody {
    /// Describes a body with a new, unique name.
    pub fn new(tenant: Tenant, message: MessageId, bytes: u64, expires_at: Timestamp) -> Self {
        let unique = MessageId::fresh();
        Self {
            tenant,
            message,
            bytes,
            name: format!("{}/{message}/{unique}", expires_at.as_second()),
        }
    }

    fn subject(&self) -> String {
        let (tenant, message) = (&self.tenant, self.message);
        format!("large.body.{tenant}.{message}.{}.{}", self.bytes, self.name)
    }

    fn from_subject(subject: &str) -> Option<Self> {
        let mut tokens = subject.strip_prefix("large.body.")?.split('.');
        Some(Self {
            tenant: tokens.next()?.parse().ok()?,
            message: tokens.next()?.parse().ok()?,
            bytes: tokens.next()?.parse().ok()?,
            name: tokens.next()?.to_owned(),
        })
    }
}

/// Why a large body was not stored.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The tenant's large bodies would take more than this share of the storage.
    #[error("the tenant's large bodies would exceed its share of {0}")]
    OverShare(ByteSize),
    /// The queue failed.
    #[error(transparent)]
    Queue(#[from] QueueError),
}

/// Large bodies and their records; cheap to clone.
#[derive(Clone)]
pub struct LargeBodies {
    jetstream: jetstream::Context,
    pub(crate) objects: Objects,
    records: Stream<()>,
    shares: Arc<Shares>,
    permits: Arc<Semaphore>,
}

impl std::fmt::Debug for LargeBodies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LargeBodies").finish_non_exhaustive()
    }
}

impl LargeBodies {
    pub(crate) async fn open(
        jetstream: &jetstream::Context,
        shares: Arc<Shares>,
    ) -> Result<Self, QueueError> {
        let records = jetstream.get_stream_no_info(LARGE_BODIES).await;
        Ok(Self {
            jetstream: jetstream.clone(),
            objects: Objects::open(jetstream).await?,
            records: records.map_err(QueueError::from_request)?,
            shares,
            permits: Arc::new(Semaphore::new(CONCURRENCY)),
        })
    }

    /// Stores `content` as `body`. When this returns, it is as safe as a published job. Publish its
    /// jobs next, and then call [`record_jobs`](Self::record_jobs).
    pub async fn put(&self, body: &LargeBody, content: &Bytes) -> Result<(), PutError> {
        let count = async {
            let bodies = self.bodies_of(body.tenant.as_str()).await?;
            Ok(bodies.iter().map(|body| body.bytes).sum())
        };
        self.shares.reserve(&body.tenant, body.bytes, count).await?;
        let writing = async {
            self.write(body.subject(), HeaderMap::new(), Bytes::new()).await?;
            self.objects.put(&body.name, content).await
        };
        let Err(error) = writing.await else {
            return Ok(());
        };
        if let Err(error) = self.remove(body).await {
            tracing::debug!(%error, "partly stored body not removed, leaving it to the sweep");
        }
        // No job names the body yet, so even after a timeout the message is certainly not queued.
        Err(PutError::Queue(match error.is_transient() {
            true => QueueError::Refused(error.into()),
            false => error,
        }))
    }

    /// Records the `jobs` that need `body`: all that are or may be in the queue. Removes the body if
    /// there are none, or if they have ended already.
    pub async fn record_jobs(&self, body: &LargeBody, jobs: &[JobId]) -> Result<(), QueueError> {
        if jobs.is_empty() {
            return self.remove(body).await;
        }
        let ids = jobs.iter().flat_map(|job| *job.as_bytes()).collect();
        self.write(body.subject(), HeaderMap::new(), ids).await?;
        self.remove_unneeded(&body.tenant, body.message).await
    }

    /// Records that `job` has ended with `event`, and removes its body if no other job needs it.
    /// `lifetime` is the time until the job would have expired. Repeating this is harmless.
    pub async fn record_end(
        &self,
        job: &Job,
        event: Bytes,
        lifetime: Duration,
    ) -> Result<(), QueueError> {
        let _permit = self.permits.acquire().await;
        let mut headers = HeaderMap::new();
        let ttl = lifetime + DUPLICATE_GRACE;
        headers.insert(NATS_MESSAGE_TTL, ttl.as_secs().to_string());
        let subject = end_subject(&job.tenant, job.message_id, job.id);
        self.write(subject, headers, event).await?;
        self.remove_unneeded(&job.tenant, job.message_id).await
    }

    /// The event that [ended](Self::record_end) `job`. If there is one, the job's body may be gone.
    pub async fn end_of(&self, job: &Job) -> Result<Option<Bytes>, QueueError> {
        let _permit = self.permits.acquire().await;
        let subject = end_subject(&job.tenant, job.message_id, job.id);
        let record = last(&self.records, &subject).await?;
        Ok(record.map(|record| record.payload))
    }

    /// Removes the bodies of `message` whose jobs have all ended.
    async fn remove_unneeded(&self, tenant: &Tenant, message: MessageId) -> Result<(), QueueError> {
        let filter = format!("large.*.{tenant}.{message}.>");
        let records = HashSet::<String>::from_iter(subjects(&self.records, &filter).await?);
        let has_ended =
            |id: &[u8; 16]| records.contains(&end_subject(tenant, message, JobId::from_bytes(*id)));
        for body in records.iter().filter_map(|one| LargeBody::from_subject(one)) {
            let Some(record) = last(&self.records, &body.subject()).await? else {
                continue;
            };
            let (jobs, _) = record.payload.as_chunks();
            if !jobs.is_empty() && jobs.iter().all(has_ended) {
                self.remove(&body).await?;
            }
        }
        Ok(())
    }

    /// Removes the record last, so that an interrupted removal is found again.
    async fn remove(&self, body: &LargeBody) -> Result<(), QueueError> {
        self.objects.remove(&body.name).await?;
        let purged = self.records.purge().filter(body.subject()).await;
        purged.map(drop).map_err(QueueError::from_request)
    }

    /// The bodies of a tenant; `*` for all tenants.
    async fn bodies_of(&self, tenant: &str) -> Result<Vec<LargeBody>, QueueError> {
        let records = subjects(&self.records, &format!("large.body.{tenant}.>")).await?;
        let bodies = records.iter().map(|one| LargeBody::from_subject(one));
        Ok(bodies.flatten().collect())
    }

    async fn write(
        &self,
        subject: String,
        headers: HeaderMap,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let record = Entry { subject, headers, payload };
        commit::publish_one(&self.jetstream, &record).await
    }
}

fn end_subject(tenant: &Tenant, message: MessageId, job: JobId) -> String {
    format!("large.ended.{tenant}.{message}.{job}")
}
