//! Promotion: moves the next jobs of a waitlist to ready.

use std::collections::{BTreeSet, VecDeque};

use futures_util::future::try_join_all;

use super::message::WaitingMessage;
use super::ticket::{self, TicketEntry};
use crate::nats::browse::read_page;
use crate::nats::commit::{self, Entry};
use crate::{QueueError, WaitReason, Waitlist, Waitlists};

/// The most messages that one promotion moves.
const MAX_MESSAGES: usize = 256;

/// A cursor into a waitlist. It is safe to drop: a new reader skips the jobs that were already
/// promoted.
#[derive(Debug)]
pub struct WaitlistReader {
    waitlist: Waitlist,
    /// The ticket entries that were read and are not promoted yet.
    listed: VecDeque<TicketEntry>,
    /// The sequence of the last ticket read. `None` once those tickets are removed.
    read_to: Option<u64>,
}

/// How much mail a worker wants promoted.
#[derive(Debug, Clone, Copy)]
pub struct PromotionRequest {
    /// The cause to label the promoted jobs with: see
    /// [`Pulled::promoted_for`](crate::Pulled::promoted_for).
    pub cause: WaitReason,
    /// The total size to promote. The result can exceed it, because jobs that share a message are
    /// promoted together.
    pub bytes: u64,
    /// The size that the result must not exceed, unless it is one job. A larger batch is split.
    pub max_bytes: u64,
    /// Smaller jobs count as this size.
    pub min_job_bytes: u64,
}

/// The result of a promotion.
#[derive(Debug, Default)]
pub struct Promoted {
    /// The total size of the promoted jobs, counted as in [`PromotionRequest`].
    pub bytes: u64,
    /// Whether the waitlist is exhausted.
    pub is_finished: bool,
}

impl WaitlistReader {
    /// A position at the start of `waitlist`.
    pub fn new(waitlist: Waitlist) -> Self {
        Self { waitlist, listed: VecDeque::new(), read_to: None }
    }

    /// Its waitlist.
    pub fn waitlist(&self) -> &Waitlist {
        &self.waitlist
    }

    /// The next entries, until `demand` is satisfied or the next would not fit. No message appears twice.
    fn next(&self, demand: PromotionRequest) -> Vec<&TicketEntry> {
        let mut subjects = BTreeSet::new();
        let mut bytes = 0;
        let next = self.listed.iter().take(MAX_MESSAGES).take_while(|listed| {
            let is_needed = bytes < demand.bytes && subjects.insert(&listed.subject);
            bytes += demand.size_of(listed);
            is_needed && (bytes <= demand.max_bytes || subjects.len() == 1)
        });
        next.collect()
    }

    /// Splits the next entry if it is too large for `demand`. The worker would only postpone the excess again.
    fn split_next(&mut self, demand: PromotionRequest) {
        let Some(next) = self.listed.front_mut() else {
            return;
        };
        let jobs = next.jobs.len() as u64;
        let fitting = (jobs.saturating_mul(demand.max_bytes) / demand.size_of(next).max(1)).max(1);
        if fitting < jobs {
            let first = TicketEntry {
                subject: next.subject.clone(),
                jobs: next.jobs.drain(..fitting as usize).collect(),
                bytes: (u64::from(next.bytes) * fitting / jobs) as u32,
                sequence: next.sequence,
            };
            next.bytes -= first.bytes;
            self.listed.push_front(first);
        }
    }
}

impl PromotionRequest {
    fn size_of(self, listed: &TicketEntry) -> u64 {
        u64::from(listed.bytes).max(listed.jobs.len() as u64 * self.min_job_bytes)
    }
}

impl Waitlists {
    /// Makes the next jobs of a waitlist ready. The result falls short of `demand` if some have
    /// already left the waitlist. After an error, the next call tries the same jobs again.
    pub async fn promote(
        &self,
        reader: &mut WaitlistReader,
        demand: PromotionRequest,
    ) -> Result<Promoted, QueueError> {
        if reader.listed.is_empty() {
            self.turn_page(reader).await?;
        }
        reader.split_next(demand);
        let next = reader.next(demand);
        let moved = self.promote_all(&next, demand.cause).await?;
        let bytes = moved.into_iter().map(|listed| demand.size_of(listed)).sum();
        reader.listed.drain(..next.len());
        // Remove the tickets now, not at the next promotion: an empty waitlist must leave nothing
        // in the stream.
        if reader.listed.is_empty() && reader.read_to.is_some() {
            self.turn_page(reader).await?;
        }
        Ok(Promoted { bytes, is_finished: reader.read_to.is_none() })
    }

    /// Removes the tickets that were read, and reads the next ones.
    async fn turn_page(&self, reader: &mut WaitlistReader) -> Result<(), QueueError> {
        let subject = self.lane.ticket_subject(self.class, &reader.waitlist);
        if let Some(sequence) = reader.read_to {
            self.purge(&subject, sequence).await?;
            reader.read_to = None;
        }
        let jetstream = &self.publisher.jetstream;
        let (page, _) = read_page(jetstream, &self.name, &subject, 1, ticket::PAGE_SIZE).await?;
        reader.listed = page.iter().flat_map(ticket::decode).collect();
        reader.read_to = page.last().map(|ticket| ticket.sequence);
        Ok(())
    }

    /// Promotes the entries in `all`, and returns those that still had jobs to promote.
    async fn promote_all<'a>(
        &self,
        all: &[&'a TicketEntry],
        cause: WaitReason,
    ) -> Result<Vec<&'a TicketEntry>, QueueError> {
        let loaded = try_join_all(all.iter().map(|listed| self.load(&listed.subject))).await?;
        let writes =
            all.iter().zip(loaded).map(|(one, message)| (*one, writes(one, message, cause)));
        let (moving, writes): (Vec<&TicketEntry>, Vec<_>) =
            writes.filter(|it| !it.1.is_empty()).unzip();
        // One sync for all. If one message has changed, none moves.
        match commit::store_all(&self.publisher.jetstream, &writes.concat()).await {
            Ok(()) => return Ok(moving),
            Err(error) => tracing::debug!(%error, "jobs not promoted together, trying one by one"),
        }
        let mut moved = Vec::new();
        for listed in moving {
            moved.extend(self.promote_alone(listed, cause).await?.then_some(listed));
        }
        Ok(moved)
    }

    async fn promote_alone(
        &self,
        listed: &TicketEntry,
        cause: WaitReason,
    ) -> Result<bool, QueueError> {
        loop {
            let writes = writes(listed, self.load_from_leader(&listed.subject).await?, cause);
            match commit::store_all(&self.publisher.jetstream, &writes).await {
                // Another worker has promoted some of its jobs, or all.
                Err(QueueError::Superseded) => {}
                stored => return stored.map(|()| !writes.is_empty()),
            }
        }
    }
}

fn writes(listed: &TicketEntry, message: Option<WaitingMessage>, cause: WaitReason) -> Vec<Entry> {
    let message = message.filter(|message| message.matches_entry(listed));
    message.map_or_else(Vec::new, |message| message.promotion(&listed.jobs, cause))
}
