//! Moves the content of messages from the stream CONTENT into the message log, and deletes it when it has expired.
//!
//! A batch is acknowledged only after the database has stored or rejected each of its messages. Storing is idempotent.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::internal::{ContentBatch, ContentRecord};
use futures_util::TryStreamExt as _;
use message_log::{Content, LogError, MessageLog};
use model::{Clock, RecipientKey, Tenant};
use prost::Message as _;
use queue::{Contents, PulledContent, QueueError};
use runtime::Tasks;

use crate::Deps;
use crate::erasure_filter::ErasureFilter;
use crate::metrics::LogMetrics;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the tasks that write and delete content.
pub(crate) async fn start(
    log: MessageLog,
    forgotten: ErasureFilter,
    metrics: Arc<LogMetrics>,
    deps: &Deps,
    tasks: &Tasks,
) -> Result<(), QueueError> {
    tasks.spawn_until_shutdown("expire content", expire(log.clone(), Arc::clone(&deps.clock)));
    let stream = deps.queue.open_contents().await?;
    tasks.spawn_until_shutdown(
        "write content",
        ContentWriter { stream, log, forgotten, metrics }.run(),
    );
    Ok(())
}

async fn expire(log: MessageLog, clock: Arc<dyn Clock>) {
    loop {
        // A database outage is already reported by the writer of events.
        if let Err(error) = log.expire_content(clock.now()).await {
            tracing::debug!(%error, "old content not deleted yet");
        }
        tokio::time::sleep(EXPIRY_INTERVAL).await;
    }
}

struct ContentWriter {
    stream: Contents,
    log: MessageLog,
    forgotten: ErasureFilter,
    metrics: Arc<LogMetrics>,
}

impl ContentWriter {
    async fn run(self) {
        loop {
            if let Err(error) = self.follow().await {
                tracing::debug!(%error, "content not pulled, trying again");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn follow(&self) -> Result<(), QueueError> {
        let mut batches = pin!(self.stream.pull().await?);
        while let Some(batch) = batches.try_next().await? {
            match decode(&batch) {
                Some((tenant, messages)) => self.store(&tenant, &messages).await,
                None => tracing::warn!("batch of content is unreadable, skipping it"),
            }
            batch.settle().await?;
        }
        Ok(())
    }

    /// Retries until the database has stored `messages`, except those that it rejects.
    async fn store(&self, tenant: &Tenant, messages: &[Content]) {
        let mut parts = vec![messages];
        let mut has_warned = false;
        while let Some(part) = parts.pop() {
            match (self.try_store(tenant, part).await, part) {
                (Ok(()), _) => {}
                (Err(error @ LogError::Refused(_)), [one]) => {
                    self.metrics.content_refused();
                    tracing::error!(%tenant, message_id = %one.message, %error, "content of a message not kept");
                }
                (Err(LogError::Refused(_) | LogError::TooSlow), [_, _, ..]) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                (Err(error), _) => {
                    if !matches!(error, LogError::Busy) && !std::mem::replace(&mut has_warned, true)
                    {
                        tracing::warn!(%error, "content not stored yet, trying again");
                    }
                    parts.push(part);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// An erasure that comes during the write may miss these rows, so they are checked again afterwards.
    async fn try_store(&self, tenant: &Tenant, messages: &[Content]) -> Result<(), LogError> {
        let is_forgotten = |content: &Content| self.forgotten.covers(tenant, content);
        let kept = messages.iter().filter(|it| !is_forgotten(it));
        let kept: Vec<Content> = kept.cloned().collect();
        self.log.keep_content(tenant, &kept).await?;
        let forgotten = messages.iter().filter(|it| is_forgotten(it));
        let forgotten: Vec<_> = forgotten.map(|content| content.message).collect();
        if forgotten.is_empty() {
            Ok(())
        } else {
            self.log.delete_content(tenant, &forgotten).await
        }
    }
}

fn decode(batch: &PulledContent) -> Option<(Tenant, Vec<Content>)> {
    let (tenant, bytes) = batch.read()?;
    let records = ContentBatch::decode(bytes).ok()?.records.into_iter();
    Some((tenant, records.map(content).collect::<Option<_>>()?))
}

fn content(record: ContentRecord) -> Option<Content> {
    let accepted_at = api::timestamp_from_wire(&record.accepted_at?)?;
    let send_at = record.send_at.as_ref().and_then(api::timestamp_from_wire);
    let key = |number: &u64| RecipientKey::from_bytes(number.to_be_bytes());
    Some(Content {
        message: record.message_id.parse().ok()?,
        accepted_at,
        kept_from: send_at.unwrap_or(accepted_at).max(accepted_at),
        size: record.size_bytes,
        recipients: record.recipient_keys.iter().map(key).collect(),
        raw: record.raw.into(),
        options: record.options.into(),
    })
}
