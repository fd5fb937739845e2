//! The stream WEBHOOKS: an outbox of waiting HTTP requests for each webhook, its last attempts, and one checkpoint
//! for all (ADR 54).
//!
//! The stream has no consumer. The process that owns a webhook reads its subjects, and deletes each request that has
//! succeeded. So a dead endpoint costs nothing but storage. A subject names the size of its messages and the
//! number of requests in each, so that nats-server's counts tell how much each outbox holds.

use std::collections::HashMap;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::header::NATS_MESSAGE_TTL;
use async_nats::jetstream;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, LastRawMessageErrorKind, RawMessageErrorKind, StorageType,
    Stream as NatsStream,
};
use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, future};
use model::{Tenant, Timestamp, WebhookId};
use serde::de::IgnoredAny;

use super::failures::NOT_STORED;
use crate::nats::commit::{self, Entry, MIN_BATCH};
use crate::nats::recreated::creation_time;
use crate::nats::time::timestamp;
use crate::{QueueError, Settings};

pub(crate) const WEBHOOKS: &str = "WEBHOOKS";

/// The stream's size limit is `nats.event_bytes` divided by this. The limits of all streams add up
/// to less than 80 % of the storage (see `checks::budget`), so nats-server can always reserve them.
const SHARE: u64 = 4;
/// Room for the largest request, however small `nats.event_bytes` is.
const MIN_STREAM_BYTES: u64 = 1 << 20;
/// How long a request is retried.
pub(super) const MAX_AGE: Duration = Duration::from_secs(3 * 86_400);
/// More than nats-server adds to a stored request: its subject and its header.
const HEADER_BYTES: usize = 256;
/// Announces new requests to the process that owns their webhook. These messages are not stored.
const NOTICES: &str = "webhooks.added";
const CHECKPOINT: &str = "hook.checkpoint";

/// A full stream refuses new requests. It never discards one before [`MAX_AGE`].
pub(crate) fn stream(settings: &Settings) -> Config {
    Config {
        name: WEBHOOKS.to_owned(),
        subjects: vec!["hook.>".to_owned()],
        discard: DiscardPolicy::New,
        max_bytes: i64::try_from(MIN_STREAM_BYTES.max(settings.event_bytes.0 / SHARE))
            .unwrap_or(i64::MAX),
        max_age: MAX_AGE,
        allow_atomic_publish: true,
        allow_rollup: true,
        allow_message_ttl: true,
        allow_direct: true,
        storage: StorageType::File,
        num_replicas: settings.replicas,
        ..Config::default()
    }
}

/// Names the outbox of one webhook.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Outbox {
    /// The owner of the webhook.
    pub tenant: Tenant,
    /// The webhook.
    pub webhook: WebhookId,
}

impl Outbox {
    /// `hook.<tenant>.<webhook>.request.<bytes, rounded up>[x<requests in a bundle>]`, or `….attempts`.
    fn subject(&self, rest: &str) -> String {
        format!("hook.{}.{}.{rest}", self.tenant, self.webhook)
    }

    /// The outbox and the size that a request's subject names.
    fn of(subject: &str) -> Option<(Self, OutboxSize)> {
        let mut tokens = subject.split('.').skip(1);
        let tenant = tokens.next()?.parse().ok()?;
        let webhook = tokens.next()?.parse().ok()?;
        let size = tokens.nth(1)?;
        let (bytes, requests) = size.split_once('x').unwrap_or((size, "1"));
        let size = OutboxSize { requests: requests.parse().ok()?, bytes: bytes.parse().ok()? };
        Some((Self { tenant, webhook }, size))
    }
}

/// The size of an outbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutboxSize {
    /// The number of requests.
    pub requests: u64,
    /// Their size in the stream. An estimate that is up to a quarter too high.
    pub bytes: u64,
}

impl OutboxSize {
    /// What a request with a payload of this length adds to `bytes`. It is rounded up, so that an outbox has few
    /// subjects.
    pub fn counted_bytes(length: usize) -> u64 {
        let bytes = (length + HEADER_BYTES) as u64;
        bytes.next_multiple_of(bytes.next_power_of_two() / 8)
    }
}

/// The usage of the stream, and of each outbox in it.
#[derive(Debug, Clone, Default)]
pub struct OutboxSizes {
    /// When the stream was created, in Unix milliseconds. A recreated stream reuses the numbers of requests.
    pub created_at: i64,
    /// The limit of the stream in bytes.
    pub capacity: u64,
    /// How long the stream keeps a request.
    pub max_age: Duration,
    /// The number of the last message that was stored.
    pub last_number: u64,
    /// The outboxes that are not empty.
    pub outboxes: HashMap<Outbox, OutboxSize>,
}

/// A request to be stored, or a bundle of several that are removed together (ADR 87).
#[derive(Debug, Clone)]
pub struct OutboxEntry {
    /// What is stored.
    pub payload: Bytes,
    /// The number of HTTP requests that it stands for.
    pub requests: usize,
}

/// A request or a bundle in an outbox.
#[derive(Debug, Clone)]
pub struct WaitingRequest {
    /// Its stream sequence.
    pub number: u64,
    /// The request, as it was stored.
    pub payload: Bytes,
}

/// Reads and writes outboxes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Outboxes {
    jetstream: jetstream::Context,
}

impl Outboxes {
    pub(crate) fn new(jetstream: jetstream::Context) -> Self {
        Self { jetstream }
    }

    /// Stores requests, and announces them. After an error, any of them may be stored.
    pub async fn add(&self, outbox: &Outbox, new: &[OutboxEntry]) -> Result<(), QueueError> {
        let entry = |new: &OutboxEntry| {
            let bytes = OutboxSize::counted_bytes(new.payload.len());
            let subject = match new.requests {
                1 => outbox.subject(&format!("request.{bytes}")),
                requests => outbox.subject(&format!("request.{bytes}x{requests}")),
            };
            Entry { subject, headers: HeaderMap::new(), payload: new.payload.clone() }
        };
        let entries: Vec<Entry> = new.iter().map(entry).collect();
        for batch in entries.chunks(commit::BATCH_LIMITS.items) {
            // nats-server limits the atomic batches in progress, and does not say why one has failed.
            if batch.len() < MIN_BATCH || commit::store_all(&self.jetstream, batch).await.is_err() {
                try_join_all(batch.iter().map(|entry| commit::publish_one(&self.jetstream, entry)))
                    .await?;
            }
        }
        let client = self.jetstream.client();
        let id = outbox.webhook.to_string();
        if let Err(error) = client.publish(NOTICES, id.into()).await {
            tracing::debug!(%error, "new webhook requests not announced");
        }
        Ok(())
    }

    /// Notifications of webhooks that have new requests. They are best effort and can be lost.
    pub async fn notices(
        &self,
    ) -> Result<impl Stream<Item = WebhookId> + Send + use<>, QueueError> {
        let notices = self.jetstream.client().subscribe(NOTICES).await;
        let notices = notices.map_err(QueueError::from_request)?;
        Ok(notices.filter_map(|notice| {
            future::ready(String::from_utf8_lossy(&notice.payload).parse().ok())
        }))
    }

    /// The request with this number. `None`: it has expired, or was removed.
    pub async fn get(
        &self,
        outbox: &Outbox,
        number: u64,
    ) -> Result<Option<WaitingRequest>, QueueError> {
        match self.open().await?.get_raw_message(number).await {
            Ok(found) => {
                // A recreated stream has another outbox's request under this number.
                let is_ours = found.subject.starts_with(&outbox.subject("request."));
                let payload = found.payload;
                Ok(is_ours.then_some(WaitingRequest { number, payload }))
            }
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(QueueError::from_request(error)),
        }
    }

    /// The oldest request whose number is above `after`, and when it was stored.
    ///
    /// The leader serves the read. A damaged replica would skip requests, and callers do not go back.
    pub async fn first_after(
        &self,
        outbox: &Outbox,
        after: u64,
    ) -> Result<Option<(WaitingRequest, Timestamp)>, QueueError> {
        let stream = self.open().await?;
        let subjects = outbox.subject("request.*");
        match stream.get_first_raw_message_by_subject(subjects, after + 1).await {
            Ok(found) => {
                let number = found.sequence;
                let payload = found.payload;
                Ok(Some((WaitingRequest { number, payload }, timestamp(found.time)?)))
            }
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(QueueError::from_request(error)),
        }
    }

    /// Removes the request with this number, if it is still stored.
    pub async fn remove(&self, number: u64) -> Result<(), QueueError> {
        // The client library's call would also overwrite the message on disk.
        let request = serde_json::json!({ "seq": number, "no_erase": true });
        let subject = format!("STREAM.MSG.DELETE.{WEBHOOKS}");
        let response = self.jetstream.request(subject, &request).await;
        match response.map_err(QueueError::from_request)? {
            Response::Ok(IgnoredAny) => Ok(()),
            Response::Err { error } if NOT_STORED.contains(&error.error_code()) => Ok(()),
            Response::Err { error } => Err(QueueError::from_request(error)),
        }
    }

    /// Removes all requests and attempts of a webhook.
    pub async fn clear(&self, outbox: &Outbox) -> Result<(), QueueError> {
        let stream = self.open().await?;
        let purged = stream.purge().filter(outbox.subject(">")).await;
        purged.map(drop).map_err(QueueError::from_request)
    }

    /// The sizes of one tenant's outboxes, or of all.
    pub async fn sizes(&self, tenant: Option<&Tenant>) -> Result<OutboxSizes, QueueError> {
        let filter = format!("hook.{}.*.request.*", tenant.map_or("*", Tenant::as_str));
        let subjects = self.open().await?.info_with_subjects(filter).await;
        let mut subjects = subjects.map_err(QueueError::from_request)?;
        let mut sizes = OutboxSizes {
            created_at: creation_time(&subjects.info),
            capacity: u64::try_from(subjects.info.config.max_bytes).unwrap_or(u64::MAX),
            max_age: subjects.info.config.max_age,
            last_number: subjects.info.state.last_sequence,
            outboxes: HashMap::new(),
        };
        while let Some((subject, count)) =
            subjects.try_next().await.map_err(QueueError::from_request)?
        {
            if let Some((outbox, each)) = Outbox::of(&subject) {
                let size = sizes.outboxes.entry(outbox).or_default();
                size.requests += count as u64 * each.requests;
                size.bytes += count as u64 * each.bytes;
            }
        }
        Ok(sizes)
    }

    /// The stored list of a webhook's attempts. Empty if there is none.
    pub async fn attempts(&self, outbox: &Outbox) -> Result<Bytes, QueueError> {
        self.last(&outbox.subject("attempts")).await
    }

    /// Replaces the list of a webhook's attempts.
    pub async fn set_attempts(&self, outbox: &Outbox, payload: Bytes) -> Result<(), QueueError> {
        self.replace(outbox.subject("attempts"), HeaderMap::new(), payload).await
    }

    /// The last checkpoint. Empty if there is none.
    pub async fn checkpoint(&self) -> Result<Bytes, QueueError> {
        self.last(CHECKPOINT).await
    }

    /// Replaces the checkpoint. It outlives the requests, because it is needed to detect those that
    /// expire.
    pub async fn set_checkpoint(&self, payload: Bytes) -> Result<(), QueueError> {
        let mut headers = HeaderMap::new();
        headers.insert(NATS_MESSAGE_TTL, "never");
        self.replace(CHECKPOINT.to_owned(), headers, payload).await
    }

    async fn last(&self, subject: &str) -> Result<Bytes, QueueError> {
        match self.open().await?.get_last_raw_message_by_subject(subject).await {
            Ok(found) => Ok(found.payload),
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                Ok(Bytes::new())
            }
            Err(error) => Err(QueueError::from_request(error)),
        }
    }

    async fn replace(
        &self,
        subject: String,
        mut headers: HeaderMap,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        headers.insert("Nats-Rollup", "sub");
        let entry = Entry { subject, headers, payload };
        commit::publish_one(&self.jetstream, &entry).await
    }

    async fn open(&self) -> Result<NatsStream<()>, QueueError> {
        let stream = self.jetstream.get_stream_no_info(WEBHOOKS).await;
        stream.map_err(QueueError::from_request)
    }
}
