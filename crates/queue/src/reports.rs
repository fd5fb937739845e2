//! Reports that arrived by mail. They are stored before the sender gets its answer, and any process can read them.
//!
//! There are two streams. A report leaves REPORTS when the resulting event is recorded. Reports without a result go
//! to UNREAD_REPORTS, where a person can read the newest ones.

use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, RawMessageErrorKind, RetentionPolicy, StorageType,
};
use async_nats::jetstream::{self, AckKind};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use crate::commit::Entry;
use crate::{Publisher, QueueError, Settings};

pub(crate) const REPORTS: &str = "REPORTS";
pub(crate) const UNREAD: &str = "UNREAD_REPORTS";

/// Divisors of `nats.event_bytes`. Both streams are small, so they have no settings of their own.
const REPORTS_SHARE: u64 = 8;
const UNREAD_SHARE: u64 = 32;
const UNREAD_AGE: Duration = Duration::from_secs(30 * 86_400);
/// A report that is published again within this time is stored once.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(300);
/// How many reports a reader requests at once.
const PREFETCH: usize = 64;

/// The two streams. REPORTS never discards a report. If it is full, it refuses new reports, and
/// their senders try again.
pub(crate) fn streams(settings: &Settings) -> [Config; 2] {
    let stream = |name: &str, share| Config {
        name: name.to_owned(),
        subjects: vec![subject(name)],
        max_bytes: i64::try_from(settings.event_bytes.0 / share).unwrap_or(i64::MAX),
        duplicate_window: DUPLICATE_WINDOW,
        storage: StorageType::File,
        num_replicas: settings.replicas,
        ..Config::default()
    };
    [
        Config {
            retention: RetentionPolicy::WorkQueue,
            discard: DiscardPolicy::New,
            ..stream(REPORTS, REPORTS_SHARE)
        },
        Config {
            max_age: UNREAD_AGE,
            ..stream(UNREAD, UNREAD_SHARE)
        },
    ]
}

fn subject(stream: &str) -> String {
    format!("report.{stream}")
}

/// Stores and delivers reports. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reports {
    jetstream: jetstream::Context,
    publisher: Publisher,
    ack_wait: Duration,
}

impl Reports {
    pub(crate) fn new(
        jetstream: jetstream::Context,
        publisher: Publisher,
        settings: &Settings,
    ) -> Self {
        Self {
            jetstream,
            publisher,
            ack_wait: settings.ack_wait,
        }
    }

    /// Stores a report. Once this returns it is synced on a quorum.
    pub async fn store(&self, id: &str, report: Bytes) -> Result<(), QueueError> {
        self.publish(REPORTS, id, report).await
    }

    /// Stores a report that led to no event in UNREAD_REPORTS.
    pub async fn keep_unread(&self, id: &str, report: Bytes) -> Result<(), QueueError> {
        self.publish(UNREAD, id, report).await
    }

    /// Returns all of UNREAD_REPORTS, the oldest first. People read it, so there is no paging.
    pub async fn unread(&self) -> Result<Vec<Bytes>, QueueError> {
        let stream = self.jetstream.get_stream(UNREAD).await;
        let stream = stream.map_err(QueueError::refused)?;
        let state = &stream.cached_info().state;
        let mut unread = Vec::new();
        // The first sequence of an empty stream is 0, which no message has.
        for sequence in state.first_sequence.max(1)..=state.last_sequence {
            match stream.get_raw_message(sequence).await {
                Ok(message) => unread.push(message.payload),
                // The report has expired in the meantime.
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => {}
                Err(error) => return Err(QueueError::refused(error)),
            }
        }
        Ok(unread)
    }

    async fn publish(&self, stream: &str, id: &str, report: Bytes) -> Result<(), QueueError> {
        let entry = Entry::once(subject(stream), id, report);
        self.publisher.publish(entry).await.map(drop)
    }

    /// Pulls reports as they arrive. All processes share one consumer.
    pub async fn pull(
        &self,
    ) -> Result<impl Stream<Item = Result<PulledReport, QueueError>> + Send + use<>, QueueError>
    {
        let config = pull::Config {
            durable_name: Some("readers".to_owned()),
            ack_policy: AckPolicy::Explicit,
            ack_wait: self.ack_wait,
            ..pull::Config::default()
        };
        let created = self.jetstream.create_consumer_on_stream(config, REPORTS);
        let consumer: PullConsumer = created.await.map_err(QueueError::refused)?;
        let messages = consumer.stream().max_messages_per_batch(PREFETCH);
        let messages = messages.messages().await.map_err(QueueError::refused)?;
        Ok(messages.map(|message| {
            let message = message.map_err(QueueError::refused)?;
            Ok(PulledReport { message })
        }))
    }
}

/// A report in progress. If it is dropped, it is delivered again after `nats.ack_wait`.
#[derive(Debug)]
pub struct PulledReport {
    message: jetstream::Message,
}

impl PulledReport {
    /// The report, as it was stored.
    pub fn payload(&self) -> Bytes {
        self.message.payload.clone()
    }

    /// How often it was delivered, including this time.
    pub fn deliveries(&self) -> u64 {
        let info = self.message.info();
        info.map_or(1, |info| u64::try_from(info.delivered).unwrap_or(1))
    }

    /// Removes the report, after its event was recorded.
    pub async fn settle(self) -> Result<(), QueueError> {
        self.message.double_ack().await.map_err(QueueError::refused)
    }

    /// Returns the report, so that another process can read it at once.
    pub async fn give_back(self) -> Result<(), QueueError> {
        let given = self.message.ack_with(AckKind::Nak(None)).await;
        given.map_err(QueueError::refused)
    }
}
