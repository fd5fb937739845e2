//! Advances warm-ups through their stages, based on the events of their sources.
//!
//! A record holds its counts together with the position in EVENTS up to which it has counted, and is replaced by
//! compare-and-swap. So each batch is counted once and each day is evaluated once, however many ingest processes run or
//! are killed. Reads no events while there is no warm-up.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::v1::{self, EventKind};
use futures_util::TryStreamExt as _;
use model::{Clock, DEFAULT_NAME, DirectoryRecord, Provider, SourcePlan, Timestamp};
use prost::Message as _;
use queue::{ChangeError, Cursor, EventRecorder};
use records::{Batch, Directory, Feed, Leader};
use reputation::{Change, Day, WarmUp};
use tokio::time::{Instant, sleep, timeout};

use super::outcome::for_warm_up;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(3);
/// A round stores what it has counted after this time, and gives up after three times as long.
const ROUND_TIME: Duration = Duration::from_secs(20);
/// How long after midnight a day is judged, if no event of the next day has come. Events are stored a little late.
const DAY_GRACE: Duration = Duration::from_secs(60);

/// Counts the results of all warm-ups.
pub(crate) struct Counter {
    pub(crate) warm_ups: Directory<WarmUp>,
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) feed: Feed,
    pub(crate) events: EventRecorder,
    pub(crate) clock: Arc<dyn Clock>,
}

/// One warm-up during a round.
struct WarmUpCounts {
    revision: u64,
    stored: Arc<WarmUp>,
    /// The position of `stored`.
    from: Cursor,
    warm_up: WarmUp,
    changes: Vec<Change>,
}

/// By the name of the source.
type CountsBySource = HashMap<String, WarmUpCounts>;

impl Counter {
    /// Runs forever, and counts while this process leads.
    pub(crate) async fn run(self, leader: Leader) {
        loop {
            sleep(INTERVAL).await;
            let round = async {
                timeout(ROUND_TIME * 3, self.round()).await.context("no response in time").flatten()
            };
            if let Some(Err(error)) = leader.while_leader(round).await {
                let error = format!("{error:#}");
                tracing::warn!(error, "results of warm-ups not counted, trying again");
            }
        }
    }

    async fn round(&self) -> anyhow::Result<()> {
        let mut by_source = self.load();
        let Some(from) = by_source.values().map(|source_counts| source_counts.from).min() else {
            return Ok(());
        };
        let now = self.clock.now();
        let end = self.feed.stream().end().await.context("find the last event")?;
        let reached = self.count(&mut by_source, from, end).await?;
        for (source, mut source_counts) in by_source {
            source_counts.warm_up.cursor = reached.max(source_counts.from).to_string();
            if reached >= end {
                let today = Day::of(now.checked_sub(DAY_GRACE)?);
                source_counts.changes.extend(source_counts.warm_up.begin(today));
            }
            self.store(&source, &source_counts, now).await?;
        }
        Ok(())
    }

    /// The warm-ups that this build can read.
    fn load(&self) -> CountsBySource {
        let records = self.warm_ups.list("").into_iter();
        let by_source = records.filter_map(|(source, record)| {
            let stored = record.value.ok()?;
            let source_counts = WarmUpCounts {
                revision: record.revision,
                from: stored.cursor.parse().ok()?,
                warm_up: WarmUp::clone(&stored),
                stored,
                changes: Vec::new(),
            };
            Some((source, source_counts))
        });
        by_source.collect()
    }

    /// Counts the events after `from`, until `end` or until the round's time is up. Returns the position that it
    /// reached.
    async fn count(
        &self,
        by_source: &mut CountsBySource,
        from: Cursor,
        end: Cursor,
    ) -> anyhow::Result<Cursor> {
        if from >= end {
            return Ok(from);
        }
        // Lost events are not counted, so the stage does not advance.
        let since = self.feed.resume(from).await?;
        let (plan, _) = self.directory.source_plan().map_err(anyhow::Error::msg)?;
        let mut batches = self.feed.recorded(since).await?;
        let deadline = Instant::now() + ROUND_TIME;
        let mut reached = from;
        while let Some(batch) = batches.try_next().await.context("read events")? {
            reached = batch.cursor;
            count_batch(by_source, &batch, &plan, self.clock.now());
            if Instant::now() >= deadline {
                return Ok(reached);
            }
        }
        Ok(reached.max(end))
    }

    /// Records the events first, so that none is lost. A process that repeats the round gives them the same ids.
    async fn store(
        &self,
        source: &str,
        source_counts: &WarmUpCounts,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        if source_counts.warm_up == *source_counts.stored {
            return Ok(());
        }
        for change in &source_counts.changes {
            let event = event(source, &source_counts.warm_up, change, now);
            let recorded = self.events.record(event.encode_to_vec()).await?;
            recorded.await.context("record an event")?;
        }
        match self.warm_ups.put(source, &source_counts.warm_up, Some(source_counts.revision)).await
        {
            Ok(_) => {}
            Err(ChangeError::Outdated) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        for change in &source_counts.changes {
            let provider = &change.provider;
            let stage = change.stage;
            let step = change.step;
            tracing::info!(source, provider, stage, %step, "warm-up stage changed");
        }
        Ok(())
    }
}

fn count_batch(by_source: &mut CountsBySource, batch: &Batch, plan: &SourcePlan, now: Timestamp) {
    for event in batch.decode().current {
        let (Some(hop), Some(outcome)) = (&event.hop, for_warm_up(&event)) else {
            continue;
        };
        // Events name the default source by `delivery.source`.
        let source = if plan.has_source(&hop.source) { hop.source.as_str() } else { DEFAULT_NAME };
        if let Some(source_counts) = by_source.get_mut(source)
            && source_counts.from < batch.cursor
        {
            let at = event.occurred_at.as_ref();
            let day = Day::of(at.and_then(api::timestamp_from_wire).unwrap_or(now).min(now));
            let provider = Provider::new(&hop.provider);
            let changes = source_counts.warm_up.count(&provider, outcome, day);
            source_counts.changes.extend(changes);
        }
    }
}

fn event(source: &str, warm_up: &WarmUp, change: &Change, now: Timestamp) -> v1::Event {
    let provider = &change.provider;
    let stage = change.stage;
    let step = change.step;
    let state = match warm_up.schedule.cap(stage) {
        Some(cap) => format!("stage {stage}, {cap} messages a day"),
        None => "warm, without a cap".to_owned(),
    };
    v1::Event {
        id: format!("{source}:{provider}:{}:{stage}", change.day),
        kind: EventKind::WarmUpChanged.into(),
        occurred_at: Some(api::timestamp_to_wire(now)),
        detail: format!("{step}; now {state}"),
        hop: Some(v1::Hop {
            provider: provider.clone(),
            source: source.to_owned(),
            ..v1::Hop::default()
        }),
        ..v1::Event::default()
    }
}
