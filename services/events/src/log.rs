//! Writes the message log (ADR 57).
//!
//! One process at a time is the writer, and the others stand by. It reads EVENTS in order, from the position that the
//! database has stored with the last batch. [`entry`] converts the events.
//!
//! Invariant: an event is written, or it is inside a recorded gap.

mod entry;
mod fullness;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{Stream, StreamExt as _};
use message_log::{Gap, MessageLog, Position, Refusal, Removed, Writer};
use model::{Clock, Tenant, Timestamp};
use queue::{Cursor, QueueError, Since};
use records::{Batch, Feed};
use runtime::Tasks;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::fullness::SizeMonitor;
use crate::Deps;
use crate::erasure_filter::{AppliedErasures, ErasureFilter};
use crate::metrics::LogMetrics;

/// How long events are batched for one transaction. A job that is accepted and delivered within it is written once.
const LINGER: Duration = Duration::from_secs(1);
/// A batch ends early at this many bytes: about 3,000 events.
const MAX_BYTES: usize = 1 << 20;
/// After this time without events, the writer notes that the log is up to date.
const IDLE: Duration = Duration::from_secs(2);
/// The pause after an error, and between the attempts to become the writer.
const PAUSE: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// The dependencies of the log writer.
struct Log {
    log: MessageLog,
    feed: Feed,
    forgotten: ErasureFilter,
    clock: Arc<dyn Clock>,
    metrics: Arc<LogMetrics>,
    fullness: SizeMonitor,
}

/// Starts the task that writes the log. Shutdown ends it at once: an open transaction is then written again.
pub(crate) fn start(
    log: MessageLog,
    feed: Feed,
    forgotten: ErasureFilter,
    metrics: Arc<LogMetrics>,
    deps: &Deps,
    tasks: &Tasks,
) {
    let fullness = SizeMonitor::new(deps.records.problems().reporter());
    let log = Log { log, feed, forgotten, clock: Arc::clone(&deps.clock), metrics, fullness };
    tasks.spawn_until_shutdown("write the message log", log.run());
}

impl Log {
    async fn run(self) {
        // An outage is logged once, and again when its cause changes.
        let mut last_error = String::new();
        loop {
            let written = self.metrics.written_until();
            if let Err(error) = self.write_if_leader().await {
                let error = format!("{error:#}");
                if error != last_error || written != self.metrics.written_until() {
                    tracing::warn!(error, "message log not written, trying again");
                }
                last_error = error;
            }
            self.metrics.stop_reporting();
            sleep(PAUSE).await;
        }
    }

    /// Writes until something fails. Returns at once if another process writes.
    async fn write_if_leader(&self) -> anyhow::Result<()> {
        let writer = self.log.writer().await.context("use message_log.url")?;
        if let Some(time) = self.log.written_until().await? {
            self.metrics.advance(time);
        }
        let Some(mut writer) = writer else {
            self.fullness.stop_reporting();
            return Ok(());
        };
        tracing::info!("this process writes the message log");
        loop {
            let cursor = self.resume(&mut writer).await?;
            self.follow(&mut writer, cursor).await?;
        }
    }

    /// The position to resume from. Records a gap if the stream has lost the events that follow the stored position.
    async fn resume(&self, writer: &mut Writer) -> anyhow::Result<Cursor> {
        let stored = writer.cursor().await?;
        let stored: Option<Cursor> = stored.and_then(|cursor| cursor.parse().ok());
        let (beginning, time) = self.feed.stream().beginning().await?;
        let end = self.feed.stream().end().await?;
        match stored {
            Some(stored) if (beginning..=end).contains(&stored) => return Ok(stored),
            None if self.feed.stream().oldest().await?.is_none() => return Ok(beginning),
            Some(_) | None => {}
        }
        if let Some(Gap { since, until }) = writer.skip_to(&position(beginning, time)).await? {
            self.metrics.gap();
            if since < beginning.stream_created_at() {
                tracing::info!(%since, %until, "the message log continues with a new event stream, and has a gap");
            } else {
                tracing::error!(
                    %since, %until,
                    "events were removed before the message log got them; raise nats.event_bytes or nats.event_age"
                );
            }
        }
        Ok(beginning)
    }

    /// Writes the events after `cursor`. Returns if some of them were removed before they were read.
    async fn follow(&self, writer: &mut Writer, mut cursor: Cursor) -> anyhow::Result<()> {
        let mut batches = self.feed.tail(Since::Cursor(cursor)).await?;
        let mut next_expiry = Instant::now();
        let mut applied = AppliedErasures::default();
        loop {
            let gathered = gather(&mut batches).await?;
            let is_next = gathered.first().map(|it| it.cursor.before()) == Some(cursor);
            if !is_next && !self.feed.stream().has_events_since(Since::Cursor(cursor)).await? {
                return Ok(());
            }
            let time = match gathered.last() {
                Some(last) => {
                    cursor = last.cursor;
                    last.stored_at
                }
                None => {
                    let now = self.clock.now();
                    if self.feed.stream().end().await? != cursor {
                        continue;
                    }
                    now
                }
            };
            self.make_room(writer, &mut applied).await?;
            self.store(writer, &gathered, &position(cursor, time)).await?;
            if Instant::now() >= next_expiry {
                next_expiry = Instant::now() + EXPIRY_INTERVAL;
                if let Err(error) = writer.expire(time.min(self.clock.now())).await {
                    tracing::warn!(%error, "old mail not removed from the message log yet");
                }
            }
        }
    }

    /// Deletes erased data, and enforces the size limit. Waits while the log is still at its limit.
    async fn make_room(
        &self,
        writer: &mut Writer,
        applied: &mut AppliedErasures,
    ) -> anyhow::Result<()> {
        let mut has_warned = false;
        loop {
            self.forgotten.apply(writer, applied).await?;
            let Some(size) = writer.make_room().await.context("make room")? else {
                return Ok(());
            };
            self.metrics.checked(&size);
            self.fullness.checked(&size);
            for Removed { tenant, store, bytes } in &size.removed {
                tracing::info!(
                    tenant,
                    store,
                    bytes,
                    "old data removed to stay within message_log.max_bytes"
                );
            }
            if let Some(error) = &size.failure {
                tracing::warn!(%error, "table of the message log not rewritten yet");
            }
            if size.bytes < size.limit {
                return Ok(());
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    size.bytes,
                    "message log is at message_log.max_bytes, waiting for space"
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn store(
        &self,
        writer: &mut Writer,
        batches: &[Batch],
        position: &Position,
    ) -> anyhow::Result<()> {
        let mut audited = Vec::new();
        let mut entries = Vec::new();
        for events in batches.iter().map(Batch::decode) {
            // The audit trail outlives a tenant.
            audited.extend(
                events
                    .current
                    .iter()
                    .chain(&events.of_removed_tenants)
                    .filter_map(entry::audit_record),
            );
            entries.extend(events.current.into_iter().filter_map(entry::entry));
        }
        let mut refusals = writer.write_audit(&audited).await?;
        let count = entries.len();
        let counted_tags = |tenant: &Tenant| self.counted_tags(tenant);
        refusals.extend(writer.write(entries, position, counted_tags).await?);
        for Refusal { id, error } in refusals {
            self.metrics.gap();
            tracing::error!(event = id, %error, "event left out of the message log");
        }
        self.metrics.written(count);
        self.metrics.advance(position.time);
        Ok(())
    }

    fn counted_tags(&self, tenant: &Tenant) -> Vec<String> {
        let directory = &self.forgotten.directory;
        let tags = directory.tenant(tenant, |tenant| api::tenant_settings(tenant).counted_tags);
        tags.unwrap_or_default()
    }
}

fn position(cursor: Cursor, time: Timestamp) -> Position {
    let cursor = cursor.to_string();
    Position { cursor, time }
}

/// The batches for one transaction. Empty if none comes within [`IDLE`].
async fn gather(
    batches: &mut (impl Stream<Item = Result<Batch, QueueError>> + Unpin),
) -> anyhow::Result<Vec<Batch>> {
    let mut gathered = Vec::new();
    let mut bytes = 0;
    let mut next = timeout(IDLE, batches.next()).await;
    let until = Instant::now() + LINGER;
    while let Ok(batch) = next {
        let batch = batch.context("the events have ended")?;
        let batch = batch.context("read events")?;
        bytes += batch.size();
        gathered.push(batch);
        if bytes >= MAX_BYTES {
            break;
        }
        next = timeout_at(until, batches.next()).await;
    }
    Ok(gathered)
}
