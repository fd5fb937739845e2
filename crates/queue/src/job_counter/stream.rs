//! The job counts of one stream of jobs.

use std::collections::HashMap;

use async_nats::jetstream::stream::State;
use model::{Class, Clock as _, SystemClock};

use super::sample::Sample;
use super::{Place, Reader, Scope, Summary, is_waiting};
use crate::jobs::pull::consumer::{self, Progress};
use crate::nats::browse::{PageSize, browse};
use crate::nats::listing::Listing;
use crate::nats::recreated::creation_time;
use crate::{Lane, QueueError, Stage};

/// A stream with more messages is sampled. nats-server lists up to 100,000 subjects in one
/// response.
const MAX_MESSAGES: u64 = 80_000;
/// A stream with more bytes is sampled.
const MAX_BYTES: u64 = 256 << 20;
/// Small, because submissions use the same connection.
const PAGE_SIZE: PageSize = PageSize { messages: 500, bytes: 1 << 20 };

/// What is known about the jobs of a stream.
#[derive(Debug)]
pub(super) struct JobStream<G> {
    name: String,
    stage: Stage,
    created_at: i64,
    /// The highest sequence that a worker has pulled.
    pulled: u64,
    /// Ready jobs up to this sequence are not counted.
    floor: u64,
    /// `summaries` covers the messages up to this sequence.
    read_to: u64,
    /// In the order of their sequences.
    summaries: Vec<Summary<G>>,
    /// Stands in for `summaries` while they do not cover the stream.
    sample: Option<Sample<G>>,
}

impl<G> JobStream<G> {
    pub(super) fn new(lane: Lane, class: Class, stage: Stage) -> Self {
        Self {
            name: lane.stream(class, stage),
            stage,
            created_at: 0,
            pulled: 0,
            floor: 0,
            read_to: 0,
            summaries: Vec::new(),
            sample: None,
        }
    }

    pub(super) async fn count(
        &mut self,
        reader: &Reader<G>,
        scope: Scope,
    ) -> Result<(), QueueError> {
        let stream = reader.jetstream.get_stream(&self.name).await;
        let stream = stream.map_err(QueueError::from_request)?;
        let info = stream.cached_info();
        let mut state = stream.cached_info().state.clone();
        if state.messages == 0 {
            self.forget();
            return Ok(());
        }
        let Progress { pulled, in_progress, .. } =
            consumer::progress(&reader.jetstream, &self.name).await?;
        let floor = if scope == Scope::All { 0 } else { pulled };
        if floor < self.floor || creation_time(info) != self.created_at {
            self.forget();
        }
        self.created_at = creation_time(info);
        self.pulled = pulled;
        self.floor = floor;
        if self.stage == Stage::Ready && floor > 0 {
            // Workers keep up with a healthy stream, so there is usually nothing to read.
            if floor >= state.last_sequence {
                self.forget();
                return Ok(());
            }
            state.first_sequence = state.first_sequence.max(floor + 1);
            state.messages = state.messages.saturating_sub(in_progress).max(1);
        }
        if state.messages > MAX_MESSAGES || state.bytes > MAX_BYTES {
            self.read_to = 0;
            self.summaries = Vec::new();
        } else if self.catch_up(reader, &state).await? {
            self.sample = None;
            return Ok(());
        }
        if !self.sample.as_mut().is_some_and(|old| old.rescale(state.messages, state.bytes)) {
            self.sample = Some(Sample::take(reader, &self.name, &state, floor).await?);
        }
        Ok(())
    }

    /// Reads new messages and drops the summaries of removed ones. Returns `false` if the read
    /// budget runs out first.
    async fn catch_up(&mut self, reader: &Reader<G>, state: &State) -> Result<bool, QueueError> {
        let listing = Listing::of(&reader.jetstream, &self.name, ">").await?;
        self.read_to = self.read_to.max(state.first_sequence.saturating_sub(1));
        while self.read_to < listing.last_seq && reader.has_budget() {
            let from = self.read_to + 1;
            let (page, next) = browse(&reader.jetstream, &self.name, ">", from, PAGE_SIZE).await?;
            // A later message is not in the listing, and belongs to the next count.
            for message in page.iter().filter(|one| one.sequence <= listing.last_seq) {
                let summary = reader.summary(message, self.floor);
                let groups = summary.as_ref().map_or(0, |summary| summary.groups.len());
                reader.spend(message.payload.len(), groups);
                self.summaries.extend(summary);
            }
            self.read_to = listing.last_seq.min(next.unwrap_or(u64::MAX) - 1);
        }
        self.drop_departed(listing.subjects);
        Ok(self.read_to >= listing.last_seq)
    }

    /// Keeps the newest messages of each subject, as many as `listed`. A waiting message has its own subject, and the other
    /// messages leave in order.
    fn drop_departed(&mut self, mut listed: HashMap<String, u64>) {
        self.summaries.reverse();
        self.summaries.retain(|summary| {
            let is_counted = is_waiting(&summary.subject) || summary.sequence > self.floor;
            let left = listed.get_mut(&summary.subject);
            let left = left.filter(|left| is_counted && **left > 0);
            left.map(|left| *left -= 1).is_some()
        });
        self.summaries.reverse();
    }

    fn forget(&mut self) {
        self.read_to = 0;
        self.summaries = Vec::new();
        self.sample = None;
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = (&G, Place, f64)> {
        let (summaries, scale) = match &self.sample {
            Some(sample) => (&sample.summaries, sample.scale),
            None => (&self.summaries, 1.0),
        };
        let now = SystemClock.now();
        summaries.iter().flat_map(move |summary| {
            let is_pulled = !is_waiting(&summary.subject) && summary.sequence <= self.pulled;
            let place = if is_pulled && self.floor == 0 {
                Place::Pulled
            } else if summary.runnable_at <= now {
                Place::Runnable
            } else {
                Place::Blocked
            };
            let groups = summary.groups.iter();
            groups.map(move |group| (group, place, summary.weight * scale))
        })
    }

    /// The number of cached groups, excluding the sample.
    pub(super) fn remembered(&self) -> usize {
        self.summaries.iter().map(|one| one.groups.len()).sum()
    }

    pub(super) fn is_sampled(&self) -> bool {
        self.sample.is_some()
    }
}
