//! The connection to the queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use async_nats::{Client, Event};
use backon::Retryable as _;
use model::{Clock as _, SystemClock, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::{heartbeats, ingests};
use crate::nats::dial::{dedicated_connection, dial, jetstream_over, options};
use crate::nats::{failover, time};
use crate::stores::bodies::Shares;
use crate::stores::dmarc::DmarcStore;
use crate::stores::streams::EVENTS;
use crate::{
    Bucket, BucketName, Cancellations, Canceller, ClusterStatus, Encode, EventReader,
    EventRecorder, Failures, JobCounter, JobLeases, Lane, LaneMap, Members, OptOuts, Outboxes,
    Peers, Publisher, Puller, QueueError, Reports, Retention, Running, Settings, SetupError,
    SharedBodies, Stage, SuppressionStore, SuppressionUpdate, Usage,
};

/// How long a stream may be unavailable, for example during a leader election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The subject of the heartbeats of the events service.
const WEBHOOK_SENDERS: &str = "webhooks.senders";

/// A connection to the queue; cheap to clone.
#[derive(Debug, Clone)]
pub struct Queue {
    client: Client,
    jetstream: jetstream::Context,
    lanes: LaneMap,
    publisher: Publisher,
    settings: Settings,
    shares: Arc<Shares>,
    connections: watch::Receiver<Timestamp>,
    /// One task for each connection. They end with the last clone of the queue.
    failovers: Arc<Mutex<JoinSet<()>>>,
}

impl Queue {
    /// Connects to one of the servers. After that, the client reconnects automatically.
    pub async fn connect(settings: Settings) -> Result<Self, SetupError> {
        let (connected, connections) = watch::channel(SystemClock.now());
        let options = options(&settings, "postrider").await?.event_callback(move |event| {
            let connected = connected.clone();
            async move {
                if matches!(event, Event::Connected) {
                    connected.send_replace(SystemClock.now());
                }
            }
        });
        let client = dial(options, &settings).await?;
        let jetstream = jetstream_over(client.clone());
        let lanes = LaneMap::new(settings.lanes, &settings.spread_domains);
        let queue = Self {
            client,
            publisher: Publisher::new(jetstream.clone(), lanes.clone()),
            jetstream,
            lanes,
            settings,
            shares: Arc::default(),
            connections,
            failovers: Arc::default(),
        };
        queue.enable_failover(queue.client.clone());
        Ok(queue)
    }

    /// Opens another connection, which lasts as long as the queue. `name` appears in nats-server's monitoring.
    async fn open_connection(&self, name: &str) -> Result<jetstream::Context, QueueError> {
        let jetstream = retry_open(|| dedicated_connection(&self.settings, name)).await?;
        self.enable_failover(jetstream.client());
        Ok(jetstream)
    }

    fn enable_failover(&self, client: Client) {
        if self.settings.replicas > 1 {
            self.failovers.lock().spawn(failover::run(client, self.settings.clone()));
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn jetstream(&self) -> &jetstream::Context {
        &self.jetstream
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// How many replicas each stream has.
    pub fn replicas(&self) -> usize {
        self.settings.replicas
    }

    /// Checks that every server syncs before it acknowledges, if [`SyncPolicy`](crate::SyncPolicy)
    /// requires that, and how full it is. Also updates the storage size from which tenants' body
    /// quotas are computed.
    pub async fn check(&self) -> Result<ClusterStatus, SetupError> {
        let status = crate::checks::durability::check(&self.settings).await?;
        if let Some(storage) = status.smallest_storage {
            self.shares.set_storage(storage);
        }
        Ok(status)
    }

    /// Returns an error if the size limit for events is more than a quarter of the smallest
    /// server's storage. Does nothing if the servers were not queried.
    pub fn check_budget(&self, status: &ClusterStatus) -> Result<(), SetupError> {
        match status.smallest_storage {
            Some(storage) => crate::checks::budget::check(&self.settings, storage),
            None => Ok(()),
        }
    }

    /// Creates or updates every stream and consumer. It is idempotent, and many processes may run
    /// it at once.
    pub async fn set_up(&self) -> Result<(), SetupError> {
        crate::stores::streams::set_up(&self.jetstream, &self.lanes, &self.settings).await?;
        time::compare(&self.client, EVENTS).await;
        Ok(())
    }

    /// Awaits `loading`, which reads from the streams, and recreates any stream that a server loses
    /// meanwhile. A process that is still starting does not monitor the streams yet.
    pub async fn set_up_during<T>(&self, loading: impl Future<Output = T>) -> T {
        const CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
        let repairing = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if self.missing().await.is_ok_and(|missing| !missing.is_empty()) {
                    tracing::error!("a nats-server has lost its data, creating the streams again");
                    if let Err(error) = self.set_up().await {
                        tracing::warn!(%error, "streams not created yet, trying again");
                    }
                }
            }
        };
        tokio::select! {
            loaded = loading => loaded,
            never = Box::pin(repairing) => never,
        }
    }

    /// How far the queue's clock is ahead of this machine's.
    pub async fn clock_difference(&self) -> Result<jiff::SignedDuration, QueueError> {
        time::difference(&self.client, EVENTS).await
    }

    /// Corrects the clock of this process with the time of the nats-server, forever.
    pub fn sync_clock(&self) -> impl Future<Output = ()> + Send + use<> {
        time::keep(self.client.clone(), EVENTS)
    }

    /// The streams that [`set_up`](Self::set_up) creates and that do not exist, for example because
    /// a server has lost its data.
    pub async fn missing(&self) -> Result<BTreeSet<String>, SetupError> {
        crate::stores::streams::missing(&self.jetstream, &self.lanes, &self.settings).await
    }

    /// Whether the queue was set up with only one lane. `None` if it is not set up yet.
    pub async fn has_one_lane(&self) -> Result<Option<bool>, SetupError> {
        crate::stores::streams::has_one_lane(&self.jetstream).await
    }

    /// Replaces the number of lanes in the settings. Call it before [`set_up`](Self::set_up).
    pub fn set_lanes(&mut self, count: u32) {
        self.settings.lanes = count;
        self.lanes = LaneMap::new(count, &self.settings.spread_domains);
        self.publisher = Publisher::new(self.jetstream.clone(), self.lanes.clone());
    }

    /// Whether a server is connected at this moment.
    pub fn is_connected(&self) -> bool {
        self.client.connection_state() == async_nats::connection::State::Connected
    }

    /// When the connection was last opened. The value changes after every reconnect.
    pub fn connections(&self) -> watch::Receiver<Timestamp> {
        self.connections.clone()
    }

    /// How long nats-server waits for the renewal of a job lease before it redelivers the job.
    pub fn ack_wait(&self) -> Duration {
        self.settings.ack_wait
    }

    /// The lanes of this installation.
    pub fn lanes(&self) -> &LaneMap {
        &self.lanes
    }

    /// An empty counter of the waiting jobs. `summarize` turns the encoded jobs of one message into groups.
    pub fn job_counter<G>(&self, summarize: fn(Vec<bytes::Bytes>) -> Vec<G>) -> JobCounter<G> {
        JobCounter::new(self.jetstream().clone(), self.lanes(), summarize)
    }

    /// How full each stream is, and how far each reader of EVENTS lags behind.
    pub async fn usage(&self) -> Result<Usage, QueueError> {
        Usage::measure(self.jetstream()).await
    }

    /// Puts jobs into the queue.
    pub fn publisher(&self) -> Publisher {
        self.publisher.clone()
    }

    /// The other processes that use this queue.
    pub fn peers(&self) -> Peers {
        Peers::new(self.client.clone())
    }

    /// The number of ingest processes, including this one, and the task that updates it. Only
    /// ingest may run the task.
    pub fn ingests(&self) -> (watch::Receiver<u32>, impl Future<Output = ()> + Send + use<>) {
        ingests::count(self.client.clone())
    }

    /// The live workers, including this one.
    pub fn members(&self) -> Members {
        Members::new(self.jetstream.clone(), &self.settings)
    }

    /// The job leases of this process, and the task that renews them.
    pub fn job_leases(&self) -> (JobLeases, impl Future<Output = ()> + Send + use<>) {
        JobLeases::new(self.client.clone(), &self.settings)
    }

    /// Pulls jobs of one class and stage from a lane.
    pub fn puller(
        &self,
        lane: Lane,
        class: model::Class,
        stage: Stage,
        leases: &JobLeases,
    ) -> Puller {
        let publisher = self.publisher();
        let leases = leases.clone();
        Puller::new(publisher, lane, class, stage, leases, self.connections(), &self.settings)
    }

    /// A recorder of events, and the task that publishes them. `encode` builds each batch.
    pub fn event_recorder(
        &self,
        encode: Encode,
    ) -> (EventRecorder, impl Future<Output = ()> + Send + use<>) {
        EventRecorder::new(self.jetstream.clone(), encode)
    }

    /// Reads events.
    pub fn event_reader(&self) -> EventReader {
        EventReader::new(self.jetstream.clone())
    }

    /// The store of recipients who opted out of tracking.
    pub fn opt_outs(&self) -> OptOuts {
        OptOuts::new(self.jetstream.clone())
    }

    /// The store of incoming bounce and complaint reports.
    pub fn reports(&self) -> Reports {
        Reports::new(self.jetstream.clone(), self.publisher(), &self.settings)
    }

    /// The store of DMARC report data for each sending domain.
    pub fn dmarc(&self) -> DmarcStore {
        let jetstream = self.jetstream.clone();
        DmarcStore { jetstream }
    }

    /// The store of failed deliveries for which a bounce message is yet to be sent.
    pub fn failures(&self) -> Failures {
        Failures::new(self.jetstream.clone(), self.publisher(), &self.settings)
    }

    /// Opens the store of bodies on a dedicated connection, so that a large body does not delay
    /// jobs. Also, while nats-server (2.15.1) deletes a body, it reads nothing else from that
    /// connection. This takes up to 40 ms with 100,000 stored bodies.
    pub async fn bodies(&self) -> Result<SharedBodies, QueueError> {
        let jetstream = self.open_connection("postrider bodies").await?;
        let retention = self.retention().mail;
        retry_open(|| SharedBodies::open(jetstream.clone(), Arc::clone(&self.shares), retention))
            .await
    }

    /// Opens the store that cancellations are written to.
    pub async fn canceller(&self) -> Result<Canceller, QueueError> {
        retry_open(|| Canceller::open(&self.jetstream, self.publisher())).await
    }

    /// A local cache of all cancellations, and the task that keeps it current.
    pub fn cancellations(&self) -> (Cancellations, impl Future<Output = ()> + Send + use<>) {
        Cancellations::follow(self.jetstream.clone(), self.settings.body_age)
    }

    /// A bucket of records. Services use it through the crate `records`.
    pub fn bucket(&self, name: BucketName) -> Bucket {
        Bucket::new(self.jetstream.clone(), name)
    }

    /// Backs up the queue's records, and restores them into an empty queue.
    pub fn backup(&self) -> crate::Backup {
        crate::Backup::new(self.jetstream.clone(), self.settings.clone())
    }

    /// The retention periods of data that cannot be erased from the queue.
    pub fn retention(&self) -> Retention {
        Retention::of(&self.settings)
    }

    /// Opens the buffer of message content for the message log. Uses a dedicated connection, so
    /// that it does not delay jobs.
    pub async fn open_contents(&self) -> Result<crate::Contents, QueueError> {
        Ok(crate::Contents::new(self.open_connection("postrider content").await?))
    }

    /// The webhook outboxes on the main connection, for a process that only counts or clears them.
    pub fn outboxes(&self) -> Outboxes {
        Outboxes::new(self.jetstream.clone())
    }

    /// Opens the webhook outboxes on a dedicated connection, so that they do not delay jobs.
    pub async fn open_outboxes(&self) -> Result<Outboxes, QueueError> {
        Ok(Outboxes::new(self.open_connection("postrider webhooks").await?))
    }

    /// The processes that send webhooks, and the task that updates them. Only these processes may run the task. The
    /// value is `None` until this one has had time to hear from the others.
    pub fn webhook_senders(
        &self,
    ) -> (watch::Receiver<Option<Running>>, impl Future<Output = ()> + Send + use<>) {
        let (known, senders) = watch::channel(None);
        let report = move |running: &Running| drop(known.send_replace(Some(running.clone())));
        let warm_up = Duration::from_millis(1500);
        (senders, heartbeats::exchange(self.client.clone(), WEBHOOK_SENDERS, warm_up, report))
    }

    /// Whether a process sends webhooks. If none does, this takes five seconds.
    pub async fn has_webhook_sender(&self) -> Result<bool, QueueError> {
        heartbeats::has_heartbeats(&self.client, WEBHOOK_SENDERS).await
    }

    /// The stored suppression list.
    pub async fn suppressions(&self) -> Result<SuppressionStore, QueueError> {
        retry_open(|| SuppressionStore::open(&self.jetstream)).await
    }

    /// Passes the whole suppression list to `on_update`, and then every change, forever.
    pub fn follow_suppressions<OnUpdate>(
        &self,
        on_update: OnUpdate,
    ) -> impl Future<Output = ()> + Send + use<OnUpdate>
    where
        OnUpdate: FnMut(SuppressionUpdate) + Send,
    {
        crate::stores::suppressions::follow(self.jetstream.clone(), on_update)
    }

    /// Flushes and closes the connection.
    pub async fn close(&self) {
        if let Err(error) = self.client.drain().await {
            tracing::debug!(%error, "NATS connection not drained");
        }
    }
}

/// Opens a stream or bucket. Retries for [`ELECTION_TIMEOUT`], in case its leader has failed.
async fn retry_open<T, F, Attempt>(attempt: F) -> Result<T, QueueError>
where
    F: Fn() -> Attempt,
    Attempt: Future<Output = Result<T, QueueError>>,
{
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    attempt
        .retry(std::iter::repeat(RETRY_DELAY))
        .when(|_| Instant::now() < deadline)
        .notify(|error, _| tracing::debug!(%error, "stream or bucket not opened yet, trying again"))
        .await
}
