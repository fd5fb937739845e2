//! A stratified sample of a stream that is too large to read.
//!
//! With each page, nats-server says how many messages follow it. So the number of messages between two pages is exact,
//! and only their contents are estimated.

use std::ops::RangeInclusive;
use std::time::Duration;

use async_nats::jetstream::stream::State;
use tokio::time::Instant;

use super::{Reader, Summary};
use crate::QueueError;
use crate::nats::browse::{PageSize, read_page};

/// The number of pages. For each, nats-server loads a block of up to 8 MiB from its disk.
const PAGES: usize = 16;
/// The usual size of a page.
const PAGE_BYTES: u64 = 512 << 10;
const MAX_PAGE_BYTES: usize = 4 << 20;
/// A sample is used for this long, unless the stream grows or shrinks beyond [`SCALES`].
const MAX_AGE: Duration = Duration::from_secs(60);
/// Little growth is allowed: new mail may be another tenant's, and would count against the sampled tenants' storage.
const SCALES: RangeInclusive<f64> = 0.5..=1.05;

/// A weighted sample of a stream's messages.
#[derive(Debug)]
pub(super) struct Sample<G> {
    pub(super) summaries: Vec<Summary<G>>,
    /// The factor by which the stream has grown since it was sampled.
    pub(super) scale: f64,
    messages: u64,
    bytes: u64,
    taken_at: Instant,
}

/// A range of the stream that ends where the next stratum begins.
struct Stratum<G> {
    from: u64,
    /// The number of messages from here to the end of the stream.
    remaining: u64,
    /// Its first messages; `None` for those that do not count.
    page: Vec<Option<Summary<G>>>,
}

impl<G> Sample<G> {
    /// Reads a page at the start, and then always in the middle of the stratum with the most messages.
    pub(super) async fn take(
        reader: &Reader<G>,
        stream: &str,
        state: &State,
        floor: u64,
    ) -> Result<Self, QueueError> {
        // A multiple of six, because small commits put a ticket behind every one or two messages.
        let sixes = (PAGE_BYTES * state.messages / state.bytes.max(1) / 6).clamp(1, 11);
        let page_size = PageSize { messages: 6 * sixes as usize, bytes: MAX_PAGE_BYTES };
        let end = Stratum { from: state.last_sequence + 1, remaining: 0, page: Vec::new() };
        let mut strata = vec![end];
        let mut next = (0, state.first_sequence);
        for _ in 0..PAGES {
            let (position, from) = next;
            let (page, rest) = read_page(&reader.jetstream, stream, ">", from, page_size).await?;
            let stratum = Stratum {
                from,
                remaining: page.len() as u64 + rest,
                page: page.iter().map(|one| reader.summary(one, floor)).collect(),
            };
            strata.insert(position, stratum);
            let largest = (1..strata.len()).max_by_key(|end| size(&strata[end - 1..]));
            let end = largest.unwrap_or(1);
            next = (end, strata[end - 1].from.midpoint(strata[end].from));
        }
        Ok(Self {
            summaries: weigh(strata),
            scale: 1.0,
            messages: state.messages,
            bytes: state.bytes,
            taken_at: Instant::now(),
        })
    }

    /// Scales the sample to the stream's current size. Returns `false` if a new sample is needed.
    pub(super) fn rescale(&mut self, messages: u64, bytes: u64) -> bool {
        self.scale = messages as f64 / self.messages as f64;
        let scales = [self.scale, bytes as f64 / self.bytes as f64];
        scales.iter().all(|scale| SCALES.contains(scale)) && self.taken_at.elapsed() < MAX_AGE
    }
}

/// The number of messages in the first of `strata`.
fn size<G>(strata: &[Stratum<G>]) -> u64 {
    match strata {
        [first, next, ..] => first.remaining.saturating_sub(next.remaining),
        [] | [_] => 0,
    }
}

/// Weights each stratum's page so that it represents the whole stratum.
fn weigh<G>(strata: Vec<Stratum<G>>) -> Vec<Summary<G>> {
    let sizes: Vec<u64> = strata.windows(2).map(size).collect();
    let mut summaries = Vec::new();
    for (Stratum { mut page, .. }, size) in strata.into_iter().zip(sizes) {
        page.truncate(size as usize);
        let weight = size as f64 / page.len() as f64;
        let counted = page.into_iter().flatten();
        summaries.extend(counted.map(|summary| Summary { weight, ..summary }));
    }
    summaries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_does_not_stand_for_a_later_burst() {
        let mut sample = Sample::<()> {
            summaries: Vec::new(),
            scale: 1.0,
            messages: 100_000,
            bytes: 100 << 20,
            taken_at: Instant::now(),
        };
        assert!(sample.rescale(70_000, 70 << 20), "the queue drains");
        assert!(!sample.rescale(150_000, 104 << 20), "many small messages");
        assert!(!sample.rescale(101_000, 350 << 20), "a few large messages");
    }
}
