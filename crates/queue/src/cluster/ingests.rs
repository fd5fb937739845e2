//! Counts the running ingest processes. They share a tenant's quota while Redis does not answer.

use async_nats::Client;
use futures_util::StreamExt as _;
use tokio::sync::watch;
use tokio::time::timeout;

use super::heartbeats::{self, HEARTBEAT_TTL, Running};
use crate::nats::ingest_heartbeat::{READS_COMPRESSED, SUBJECT};
use crate::{Queue, QueueError};

/// The assumed number of processes during the first [`HEARTBEAT_TTL`].
const INITIAL_COUNT: u32 = 4;

/// The number of ingest processes, including this one, and the task that updates it.
pub(crate) fn count(client: Client) -> (watch::Receiver<u32>, impl Future<Output = ()> + Send) {
    let (count, counted) = watch::channel(INITIAL_COUNT);
    let report = move |running: &Running| {
        count.send_replace(u32::try_from(running.count()).unwrap_or(u32::MAX));
    };
    (
        counted,
        heartbeats::exchange(client, SUBJECT, READS_COMPRESSED, HEARTBEAT_TTL, report),
    )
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
