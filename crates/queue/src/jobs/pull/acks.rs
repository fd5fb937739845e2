//! Acknowledges settled jobs in batches, per stream, about once a second, or sooner for backpressure.
//!
//! If streams have replicas, servers replicate acknowledgements that arrive together in one step,
//! and the reply to the last one confirms the whole group. Invariant: a job is acknowledged only
//! over the connection that delivered it (`connection.rs`). If this connection is gone, the job is
//! delivered again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use async_nats::Client;
use async_nats::jetstream::AckKind;
use async_nats::jetstream::message::Acker;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use model::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::nats::connection::{Connection, Connections};

/// How often acknowledgements are sent.
const INTERVAL: Duration = Duration::from_secs(1);
/// Replaces the interval while a caller is blocked until its acknowledgement is confirmed.
const HURRIED_INTERVAL: Duration = Duration::from_millis(100);
/// Shortens the interval if `ack_wait` is short, so that settled jobs are not redelivered.
const MIN_ROUNDS_PER_ACK_WAIT: u32 = 4;
/// How long to wait for the client's flush at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// One delivery of a NATS message, with its acknowledgement handle. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) acker: Arc<Acker>,
    /// The connection that delivered the message.
    pub(crate) connection: Connection,
    pub(crate) stream: Arc<PulledStream>,
    pub(crate) sequence: u64,
    pub(crate) stored_at: Timestamp,
    /// The stream's number of consumer resets at the time of the delivery.
    pub(crate) resets: u32,
}

/// A settled message that is not acknowledged yet.
struct PendingAck {
    delivery: Delivery,
    confirmation: Option<oneshot::Sender<()>>,
}

/// The local state of a stream that this process has pulled from.
pub(crate) struct PulledStream {
    name: Arc<str>,
    /// The highest known delivery count of the consumer.
    deliveries: AtomicU64,
    resets: AtomicU32,
    settled: Mutex<Vec<PendingAck>>,
}

impl std::fmt::Debug for PulledStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PulledStream").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PulledStream {
    fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            deliveries: AtomicU64::default(),
            resets: AtomicU32::default(),
            settled: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Raises the delivery count to `deliveries`.
    pub(crate) fn record_deliveries(&self, deliveries: u64) {
        self.deliveries.fetch_max(deliveries, Ordering::Relaxed);
    }

    /// Sets the delivery count, even to a lower value. Returns the previous count.
    pub(crate) fn replace_deliveries(&self, deliveries: u64) -> u64 {
        self.deliveries.swap(deliveries, Ordering::Relaxed)
    }

    /// Records a consumer reset: nats-server has forgotten which jobs are in progress.
    pub(crate) fn record_reset(&self) {
        self.resets.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of consumer resets that this process has seen.
    pub(crate) fn resets(&self) -> u32 {
        self.resets.load(Ordering::Relaxed)
    }

    fn take_settled(&self) -> Vec<PendingAck> {
        std::mem::take(&mut *self.settled.lock())
    }
}

/// Acknowledges settled jobs; cheap to clone.
#[derive(Clone)]
pub(crate) struct Acks {
    client: Client,
    connections: Connections,
    streams: Arc<Mutex<HashMap<Arc<str>, Arc<PulledStream>>>>,
    interval: Duration,
    hurry: Arc<Notify>,
}

impl Acks {
    pub(crate) fn new(client: Client, connections: Connections, ack_wait: Duration) -> Self {
        Self {
            client,
            connections,
            streams: Arc::default(),
            interval: INTERVAL.min(ack_wait / MIN_ROUNDS_PER_ACK_WAIT),
            hurry: Arc::default(),
        }
    }

    /// The local state of the stream `name`.
    pub(crate) fn stream(&self, name: &str) -> Arc<PulledStream> {
        let mut streams = self.streams.lock();
        if let Some(stream) = streams.get(name) {
            return Arc::clone(stream);
        }
        let stream = Arc::new(PulledStream::new(name));
        streams.insert(Arc::clone(&stream.name), Arc::clone(&stream));
        stream
    }

    /// Queues the acknowledgement of a message. `confirmation` fires if nats-server confirms it.
    pub(crate) fn add(&self, delivery: Delivery, confirmation: Option<oneshot::Sender<()>>) {
        let stream = Arc::clone(&delivery.stream);
        let mut settled = stream.settled.lock();
        settled.push(PendingAck { delivery, confirmation });
    }

    /// Makes the next round begin within [`HURRIED_INTERVAL`].
    pub(crate) fn hurry(&self) {
        self.hurry.notify_one();
    }

    /// Sends the queued acknowledgements at every interval. A slow stream does not block others.
    pub(crate) async fn run(self) {
        let mut rounds = tokio::time::interval(self.interval);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut in_flight = FuturesUnordered::new();
        let mut is_hurried = false;
        loop {
            tokio::select! {
                () = self.hurry.notified(), if !is_hurried => {
                    is_hurried = true;
                    rounds.reset_after(HURRIED_INTERVAL);
                }
                _ = rounds.tick() => {
                    is_hurried = false;
                    let settled = self.take_settled();
                    in_flight.extend(settled.map(|settled| self.acknowledge(settled)));
                }
                Some(()) = in_flight.next() => {}
            }
        }
    }

    /// Sends the queued acknowledgements now.
    pub(crate) async fn flush(&self) {
        join_all(self.take_settled().map(|settled| self.acknowledge(settled))).await;
        let flushed = tokio::time::timeout(FLUSH_TIMEOUT, self.client.flush()).await;
        if flushed.is_err() {
            tracing::debug!("settled jobs not acknowledged, leaving them to redelivery");
        }
    }

    /// Takes the queued acknowledgements, grouped by stream.
    fn take_settled(&self) -> impl Iterator<Item = Vec<PendingAck>> + use<> {
        let streams: Vec<Arc<PulledStream>> = self.streams.lock().values().cloned().collect();
        let settled = streams.into_iter().map(|stream| stream.take_settled());
        settled.filter(|settled| !settled.is_empty())
    }

    /// Acknowledges messages of one stream. Waits only for the reply to the last one, because
    /// nats-server processes them in order.
    async fn acknowledge(&self, mut settled: Vec<PendingAck>) {
        settled.retain(|settled| self.is_current(settled.delivery.connection));
        let Some((last, others)) = settled.split_last() else {
            return;
        };
        for settled in others {
            self.send(&settled.delivery, AckKind::Ack).await;
        }
        if !self.is_current(last.delivery.connection) {
            return;
        }
        if let Err(error) = last.delivery.acker.double_ack_with(AckKind::Ack).await {
            return tracing::debug!(%error, "nats-server did not respond, leaving jobs to redelivery");
        }
        for confirmation in settled.into_iter().filter_map(|settled| settled.confirmation) {
            // The receiver may have stopped waiting.
            let _ = confirmation.send(());
        }
    }

    /// Sends one acknowledgement, unless the connection that delivered the message is gone.
    pub(crate) async fn send(&self, delivery: &Delivery, kind: AckKind) {
        if !self.is_current(delivery.connection) {
            return;
        }
        if let Err(error) = delivery.acker.ack_with(kind).await {
            tracing::debug!(%error, "job not acknowledged to the nats-server, leaving it to redelivery");
        }
    }

    pub(crate) fn is_current(&self, connection: Connection) -> bool {
        self.connections.current() == Some(connection)
    }
}
