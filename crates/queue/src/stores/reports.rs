//! The queue of incoming bounce and complaint reports. A report is stored before the SMTP reply is
//! sent, and any process can read it.
//!
//! There are two streams. A report leaves REPORTS when the resulting event is recorded. Reports without a result go
//! to UNREAD_REPORTS, where a person can read them.
//!
//! Anybody can send mail that ends up in UNREAD_REPORTS. Its subjects therefore include the client
//! and the size of each mail, and a full stream evicts from the subjects that use the most space.
//! So a flood evicts only its own mail.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, RawMessageErrorKind, RetentionPolicy, StorageType,
};
use async_nats::jetstream::{self, AckKind};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use model::client_network;
use tokio::sync::Mutex;

use crate::nats::commit::Entry;
use crate::nats::reader;
use crate::{Publisher, QueueError, Settings};

pub(crate) const REPORTS: &str = "REPORTS";
pub(crate) const UNREAD: &str = "UNREAD_REPORTS";

/// Divisors of `nats.event_bytes`. Both streams are small, so they have no settings of their own.
const REPORTS_SHARE: u64 = 8;
const UNREAD_SHARE: u64 = 32;
/// Each stream has room for the largest report, however small `nats.event_bytes` is.
const MIN_STREAM_BYTES: u64 = 512 << 10;
/// More than nats-server adds to a stored report: its subject and its id.
const HEADER_BYTES: u64 = 512;
/// The maximum number of evictions for one report. Other reports may take the freed space first.
const MAKE_ROOM_ATTEMPTS: usize = 8;
pub(super) const UNREAD_AGE: Duration = Duration::from_secs(30 * 86_400);
/// A report that is published again within this time is stored once.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(300);
/// How many reports a reader requests at once.
const PREFETCH: usize = 64;

/// The two streams. Neither discards a report by itself. If REPORTS is full, it refuses new reports, and
/// their senders try again.
pub(crate) fn streams(settings: &Settings) -> [Config; 2] {
    let stream = |name: &str, share| Config {
        name: name.to_owned(),
        subjects: vec![subject(name)],
        max_bytes: i64::try_from(MIN_STREAM_BYTES.max(settings.event_bytes.0 / share))
            .unwrap_or(i64::MAX),
        discard: DiscardPolicy::New,
        duplicate_window: DUPLICATE_WINDOW,
        storage: StorageType::File,
        num_replicas: settings.replicas,
        allow_direct: true,
        ..Config::default()
    };
    [
        Config { retention: RetentionPolicy::WorkQueue, ..stream(REPORTS, REPORTS_SHARE) },
        Config {
            subjects: vec![format!("{}.>", subject(UNREAD))],
            max_age: UNREAD_AGE,
            ..stream(UNREAD, UNREAD_SHARE)
        },
    ]
}

fn subject(stream: &str) -> String {
    format!("report.{stream}")
}

/// `report.UNREAD_REPORTS.<client's network>.<bytes, rounded up to a power of two>`
fn unread_subject(client: Option<IpAddr>, bytes: usize) -> String {
    let network = client.map_or("none".to_owned(), |client| {
        client_network(client).to_string().replace(['.', ':'], "-")
    });
    format!("{}.{network}.{}", subject(UNREAD), bytes.next_power_of_two())
}

/// Stores and delivers reports. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reports {
    jetstream: jetstream::Context,
    publisher: Publisher,
    ack_wait: Duration,
    /// Serializes evictions from UNREAD_REPORTS.
    making_room: Arc<Mutex<()>>,
}

impl Reports {
    pub(crate) fn new(
        jetstream: jetstream::Context,
        publisher: Publisher,
        settings: &Settings,
    ) -> Self {
        Self { jetstream, publisher, ack_wait: settings.ack_wait, making_room: Arc::default() }
    }

    /// Stores a report. Once this returns it is synced on a quorum.
    pub async fn store(&self, id: &str, report: Bytes) -> Result<(), QueueError> {
        self.publish(subject(REPORTS), id, report).await
    }

    /// Stores a report from `client` that produced no event in UNREAD_REPORTS. If the stream is
    /// full, evicts the oldest mail of the clients that use the most space.
    pub async fn keep_unread(
        &self,
        id: &str,
        client: Option<IpAddr>,
        report: Bytes,
    ) -> Result<(), QueueError> {
        let publish = || self.publish(unread_subject(client, report.len()), id, report.clone());
        let mut published = publish().await;
        for _ in 0..MAKE_ROOM_ATTEMPTS {
            if !matches!(published, Err(QueueError::Full(_))) {
                break;
            }
            let _turn = self.making_room.lock().await;
            self.make_room(report.len() as u64).await?;
            published = publish().await;
        }
        published
    }

    /// Removes the oldest quarter of the largest subjects of UNREAD_REPORTS, until about `bytes` are free. It may free less,
    /// because subjects round sizes up.
    async fn make_room(&self, bytes: u64) -> Result<(), QueueError> {
        let stream = self.jetstream.get_stream(UNREAD).await;
        let stream = stream.map_err(QueueError::from_request)?;
        let info = stream.cached_info();
        let max_bytes = info.config.max_bytes.unsigned_abs();
        let mut excess = (info.state.bytes + bytes + HEADER_BYTES).saturating_sub(max_bytes);
        if excess == 0 {
            return Ok(());
        }
        let average = info.state.bytes / info.state.messages.max(1);
        let size_in = |subject: &str| {
            let size = subject.rsplit('.').next().and_then(|size| size.parse().ok());
            size.unwrap_or(average)
        };
        let subjects = stream.info_with_subjects(">").await;
        let subjects = subjects.map_err(QueueError::from_request)?.try_collect().await;
        let mut subjects: Vec<(String, usize)> = subjects.map_err(QueueError::from_request)?;
        subjects.sort_by_cached_key(|(subject, count)| Reverse(size_in(subject) * *count as u64));
        for (subject, count) in subjects {
            let count = count as u64;
            let size = size_in(&subject);
            let removed = count.div_ceil(4);
            let purged = stream.purge().filter(subject).keep(count - removed).await;
            purged.map_err(QueueError::from_request)?;
            excess = excess.saturating_sub(removed * size);
            if excess == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Returns all of UNREAD_REPORTS, the oldest first. People read it, so there is no paging.
    pub async fn unread(&self) -> Result<Vec<Bytes>, QueueError> {
        let stream = self.jetstream.get_stream(UNREAD).await;
        let stream = stream.map_err(QueueError::from_request)?;
        let state = &stream.cached_info().state;
        let mut unread = Vec::new();
        // The first sequence of an empty stream is 0, which no message has.
        for sequence in state.first_sequence.max(1)..=state.last_sequence {
            match stream.get_raw_message(sequence).await {
                Ok(message) => unread.push(message.payload),
                // The report has expired in the meantime.
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => {}
                Err(error) => return Err(QueueError::from_request(error)),
            }
        }
        Ok(unread)
    }

    async fn publish(&self, subject: String, id: &str, report: Bytes) -> Result<(), QueueError> {
        let entry = Entry::once(subject, id, report);
        self.publisher.publish(entry).await.map(drop)
    }

    /// Whether any process has an open pull request for reports. May briefly be false for a very
    /// busy one.
    pub async fn has_reader(&self) -> Result<bool, QueueError> {
        let stream = self.jetstream.get_stream(REPORTS).await;
        let mut consumers = stream.map_err(QueueError::from_request)?.consumers();
        let consumer = consumers.try_next().await;
        let consumer = consumer.map_err(QueueError::from_request)?;
        Ok(consumer.is_some_and(|consumer| consumer.num_waiting > 0))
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
        let consumer: PullConsumer = created.await.map_err(QueueError::from_request)?;
        let messages = reader::shared(&self.jetstream, &consumer, PREFETCH);
        Ok(messages.map_ok(|message| PulledReport { message }))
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
        self.message.double_ack().await.map_err(QueueError::from_request)
    }

    /// Returns the report, so that another process can read it at once.
    pub async fn give_back(self) -> Result<(), QueueError> {
        let given = self.message.ack_with(AckKind::Nak(None)).await;
        given.map_err(QueueError::from_request)
    }
}
