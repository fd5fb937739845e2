//! Bodies that are not stored in their jobs: large bodies, in JetStream's object store, and bodies of waiting jobs,
//! each as a message in a stream.
//!
//! A body is stored before the job that names it, and removed after the last such job has ended (ADR 9).

use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream;
use async_nats::jetstream::stream::{DirectGetErrorKind, Stream};
use bytes::Bytes;
use model::{Body, Job, JobId};

use super::large_bodies::{LargeBodies, Shares};
use super::streams::{WAITING_BODIES, waiting_body_subject};
use crate::QueueError;
use crate::nats::commit::{self, Entry};
use crate::nats::group::{Committed, Group};

/// How long reading a body may take.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The name of a waiting job's body is this prefix and the job's id.
const WAITING_PREFIX: &str = "waiting/";

/// A body up to this size stays in its waiting job.
const MAX_INLINE_BYTES: usize = 4 << 10;

/// The stores of bodies; cheap to clone.
#[derive(Clone)]
pub struct Blobs {
    jetstream: jetstream::Context,
    large: LargeBodies,
    waiting: Stream<()>,
    group: Arc<Group<Entry>>,
}

impl std::fmt::Debug for Blobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Blobs").finish_non_exhaustive()
    }
}

impl Blobs {
    pub(crate) async fn open(
        jetstream: &jetstream::Context,
        shares: Arc<Shares>,
    ) -> Result<Self, QueueError> {
        let waiting =
            jetstream.get_stream_no_info(WAITING_BODIES).await.map_err(QueueError::from_request)?;
        Ok(Self {
            jetstream: jetstream.clone(),
            large: LargeBodies::open(jetstream, shares).await?,
            waiting,
            group: Arc::new(Group::new(commit::BATCH_LIMITS)),
        })
    }

    /// Stores and removes large bodies.
    pub fn large(&self) -> &LargeBodies {
        &self.large
    }

    /// Whether `body` is in the object store, where all jobs of its message share it.
    pub fn is_large(body: &Body) -> bool {
        matches!(body, Body::Blob(name) if !name.starts_with(WAITING_PREFIX))
    }

    /// Moves the body of a waiting job into its own stream, unless it is small. So the body is written once, even if
    /// the job waits several times. It replaces a body that was stored for the job before. If it cannot be stored, it
    /// stays in the job.
    ///
    /// When this returns, the body is as safe as a published job.
    pub async fn offload(&self, job: &mut Job) {
        let Body::Inline(body) = &job.body else {
            return;
        };
        if body.len() <= MAX_INLINE_BYTES {
            return;
        }
        match self.put_waiting(job.id, body.clone()).await {
            Ok(name) => job.body = Body::Blob(name),
            Err(error) => {
                tracing::debug!(job = %job.id, %error, "body not stored separately, it stays in the job")
            }
        }
    }

    async fn put_waiting(&self, id: JobId, payload: Bytes) -> Result<String, QueueError> {
        let body = Entry {
            subject: waiting_body_subject(&id.to_string()),
            headers: HeaderMap::new(),
            payload,
        };
        let store =
            |bodies: Vec<Entry>| async move { commit::store(&self.jetstream, &bodies).await };
        if self.group.commit(body.clone(), store).await != Committed::Stored {
            commit::publish_one(&self.jetstream, &body).await?;
        }
        Ok(format!("{WAITING_PREFIX}{id}"))
    }

    /// Removes the offloaded body of a job that has ended. Ignores large bodies, because other jobs
    /// may need them.
    pub async fn remove(&self, name: &str) -> Result<(), QueueError> {
        let Some(job) = name.strip_prefix(WAITING_PREFIX) else {
            return Ok(());
        };
        self.waiting
            .purge()
            .filter(waiting_body_subject(job))
            .await
            .map(drop)
            .map_err(QueueError::from_request)
    }

    /// The body stored under `name`.
    pub async fn get(&self, name: &str) -> Result<Bytes, QueueError> {
        self.get_prefix(name, usize::MAX).await
    }

    /// Like `get`, but reads at most `max_bytes` from the object store. Returns an offloaded body
    /// in full.
    pub async fn get_prefix(&self, name: &str, max_bytes: usize) -> Result<Bytes, QueueError> {
        // Without a timeout, the read would hang if the body's chunks are gone.
        let read = tokio::time::timeout(READ_TIMEOUT, self.read(name, max_bytes)).await;
        read.unwrap_or_else(|_| Err(QueueError::from_request("the body was not read in time")))
    }

    async fn read(&self, name: &str, max_bytes: usize) -> Result<Bytes, QueueError> {
        match name.strip_prefix(WAITING_PREFIX) {
            Some(job) => self.read_waiting(&waiting_body_subject(job)).await,
            None => self.large.objects.read(name, max_bytes).await,
        }
    }

    /// Reads from any replica. Asks the leader if that replica does not have the body.
    async fn read_waiting(&self, subject: &str) -> Result<Bytes, QueueError> {
        match self.waiting.direct_get_last_for_subject(subject).await {
            Ok(message) => return Ok(message.payload),
            Err(error) if error.kind() == DirectGetErrorKind::NotFound => {}
            Err(error) => return Err(QueueError::from_request(error)),
        }
        let message = self.waiting.get_last_raw_message_by_subject(subject).await;
        message.map(|message| message.payload).map_err(QueueError::from_request)
    }
}
