//! Writes, reads and removes objects in JetStream's object store (ADR-20 of NATS).
//!
//! The client library stores chunks under a random id, which is lost if the write is interrupted. Here the id is the
//! object's name, so a partly written object can be removed.

use async_nats::jetstream::object_store::{ObjectInfo, ObjectStore};
use async_nats::jetstream::stream::Stream;
use async_nats::{HeaderMap, jetstream};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{Clock as _, SystemClock};
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncReadExt as _;

use crate::QueueError;
use crate::nats::commit::{self, Entry};
use crate::stores::streams::BODIES;

/// The default of NATS clients.
const CHUNK_BYTES: usize = 128 << 10;

/// The object store of large bodies; cheap to clone.
#[derive(Clone)]
pub(crate) struct Objects {
    jetstream: jetstream::Context,
    store: ObjectStore,
    stream: Stream<()>,
}

impl Objects {
    pub(crate) async fn open(jetstream: &jetstream::Context) -> Result<Self, QueueError> {
        let store = jetstream.get_object_store(BODIES).await;
        let stream = jetstream.get_stream_no_info(format!("OBJ_{BODIES}")).await;
        Ok(Self {
            jetstream: jetstream.clone(),
            store: store.map_err(QueueError::from_request)?,
            stream: stream.map_err(QueueError::from_request)?,
        })
    }

    /// Stores `content` under a `name` that has never been used and is one token of a subject.
    pub(crate) async fn put(&self, name: &str, content: &Bytes) -> Result<(), QueueError> {
        let mut digest = Sha256::new();
        for chunk in content.chunks(CHUNK_BYTES) {
            digest.update(chunk);
            self.publish(chunk_subject(name), content.slice_ref(chunk)).await?;
        }
        let now = SystemClock.now().as_second();
        let info = ObjectInfo {
            name: name.to_owned(),
            bucket: BODIES.to_owned(),
            nuid: name.to_owned(),
            size: content.len(),
            chunks: content.len().div_ceil(CHUNK_BYTES),
            digest: Some(format!("SHA-256={}", URL_SAFE.encode(digest.finalize()))),
            modified: time::OffsetDateTime::from_unix_timestamp(now).ok(),
            description: None,
            metadata: std::collections::HashMap::new(),
            headers: None,
            options: None,
            deleted: false,
        };
        let info = serde_json::to_vec(&info).map_err(QueueError::from_request)?;
        self.publish(info_subject(name), info.into()).await
    }

    /// The first `max_bytes` of an object.
    pub(crate) async fn read(&self, name: &str, max_bytes: usize) -> Result<Bytes, QueueError> {
        let object = self.store.get(name).await.map_err(QueueError::from_request)?;
        let size = object.info().size.min(max_bytes);
        let mut content = Vec::with_capacity(size);
        let read = object.take(size as u64).read_to_end(&mut content).await;
        read.map_err(QueueError::from_request)?;
        Ok(content.into())
    }

    /// Removes whatever is stored of an object. Unlike the client library, leaves no marker behind.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), QueueError> {
        for subject in [chunk_subject(name), info_subject(name)] {
            let purged = self.stream.purge().filter(subject).await;
            purged.map_err(QueueError::from_request)?;
        }
        Ok(())
    }

    /// The names of all completely written objects.
    pub(crate) async fn names(&self) -> Result<Vec<String>, QueueError> {
        let subjects = subjects(&self.stream, &format!("$O.{BODIES}.M.*")).await?;
        let name = |subject: &String| {
            let (_, encoded) = subject.rsplit_once('.')?;
            String::from_utf8(URL_SAFE.decode(encoded).ok()?).ok()
        };
        Ok(subjects.iter().filter_map(name).collect())
    }

    async fn publish(&self, subject: String, payload: Bytes) -> Result<(), QueueError> {
        let entry = Entry { subject, headers: HeaderMap::new(), payload };
        commit::publish_one(&self.jetstream, &entry).await
    }
}

/// The subjects of `stream` that match `filter` and have messages, according to its leader.
pub(crate) async fn subjects(stream: &Stream<()>, filter: &str) -> Result<Vec<String>, QueueError> {
    let subjects = stream.info_with_subjects(filter).await;
    let subjects = subjects.map_err(QueueError::from_request)?;
    let subjects = subjects.map_ok(|(subject, _)| subject).try_collect().await;
    subjects.map_err(QueueError::from_request)
}

fn chunk_subject(id: &str) -> String {
    format!("$O.{BODIES}.C.{id}")
}

fn info_subject(name: &str) -> String {
    format!("$O.{BODIES}.M.{}", URL_SAFE.encode(name))
}
