//! Counts the running ingest processes. They share a tenant's quota while Redis does not answer.
//!
//! Each process sends a heartbeat. Heartbeats are not stored, so only running processes count.

use std::collections::HashMap;
use std::time::Duration;

use async_nats::Client;
use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::{Queue, QueueError};

use crate::nats::ingest_heartbeat::{READS_COMPRESSED, SUBJECT};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a process counts as running after its last heartbeat.
const HEARTBEAT_TTL: Duration = Duration::from_secs(5);
/// The assumed number of processes during the first [`HEARTBEAT_TTL`].
const INITIAL_COUNT: u32 = 4;

/// The number of ingest processes, including this one, and the task that updates it.
pub(crate) fn count(client: Client) -> (watch::Receiver<u32>, impl Future<Output = ()> + Send) {
    let (count, counted) = watch::channel(INITIAL_COUNT);
    (counted, exchange_heartbeats(client, count))
}

impl Queue {
    /// Whether an ingest process is running. If none is, this takes five seconds.
    pub async fn has_ingest(&self) -> Result<bool, QueueError> {
        let heartbeats = self.client().subscribe(SUBJECT).await;
        let mut heartbeats = heartbeats.map_err(QueueError::from_request)?;
        let heard = timeout(HEARTBEAT_TTL, heartbeats.next()).await;
        Ok(matches!(heard, Ok(Some(_))))
    }
}

async fn exchange_heartbeats(client: Client, count: watch::Sender<u32>) {
    let own_id = Bytes::from(uuid::Uuid::now_v7().simple().to_string() + READS_COMPRESSED);
    let mut others = match client.subscribe(SUBJECT).await {
        Ok(others) => others,
        Err(error) => {
            return tracing::warn!(%error, "heartbeats of other ingest processes not received");
        }
    };
    let (started, mut last_seen) = (
        Instant::now(),
        HashMap::from([(own_id.clone(), Instant::now())]),
    );
    let mut ticks = interval(HEARTBEAT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                if let Err(error) = client.publish(SUBJECT, own_id.clone()).await {
                    tracing::debug!(%error, "heartbeat of this ingest process not sent");
                }
                last_seen.insert(own_id.clone(), Instant::now());
                last_seen.retain(|_, last| last.elapsed() < HEARTBEAT_TTL);
                if started.elapsed() > HEARTBEAT_TTL {
                    count.send_replace(u32::try_from(last_seen.len()).unwrap_or(u32::MAX));
                }
            }
            message = others.next() => {
                let Some(message) = message else { return };
                last_seen.insert(message.payload, Instant::now());
            }
        }
    }
}
