//! The waitlists of one waiting stream: lists them, and reads their tickets and messages.

use std::time::Duration;

use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::stream::Stream;
use futures_util::{Stream as Items, TryStreamExt as _, stream};
use model::{Class, Clock as _, SystemClock, Tenant, Timestamp};
use tokio::time::Instant;

use super::message::WaitingMessage;
use super::ticket::{self, TicketEntry};
use crate::nats::browse::{browse, last, last_from_any};
use crate::nats::listing::Listing;
use crate::{Lane, Publisher, QueueError, Stage, WaitReason, Waitlist};

/// The interval between listings of all periods, and a divisor that limits the share of time spent
/// on them.
const FULL_LISTING_INTERVAL: Duration = Duration::from_secs(5);
const FULL_LISTING_SHARE: u32 = 100;

/// The waitlists of one waiting stream; cheap to clone.
#[derive(Debug, Clone)]
pub struct Waitlists {
    pub(super) publisher: Publisher,
    pub(super) lane: Lane,
    pub(super) class: Class,
    pub(super) name: String,
    /// When the current period was last listed.
    listed_at: Timestamp,
    next_full_listing: Instant,
}

impl Publisher {
    /// The waitlists of `lane` and `class`. Sends no request yet.
    pub fn waitlists(&self, lane: Lane, class: Class) -> Waitlists {
        Waitlists {
            publisher: self.clone(),
            lane,
            class,
            name: lane.stream(class, Stage::Waiting),
            listed_at: SystemClock.now(),
            next_full_listing: Instant::now(),
        }
    }

    /// The earliest waitlist deadline, or `now` if none has passed. All mail that was due before
    /// the result has been promoted.
    pub async fn promoted_until(&self, now: Timestamp) -> Result<Timestamp, QueueError> {
        let mut earliest = now;
        for mut waitlists in self.all_waitlists().collect::<Vec<_>>() {
            let deadlines = waitlists.list().await?.into_iter().map(|waitlist| waitlist.until);
            earliest = deadlines.fold(earliest, Timestamp::min);
        }
        Ok(earliest)
    }

    /// The waitlists of every lane and class.
    pub(super) fn all_waitlists(&self) -> impl Iterator<Item = Waitlists> {
        self.lanes.lanes().flat_map(|lane| Class::ALL.map(|class| self.waitlists(lane, class)))
    }
}

impl Waitlists {
    /// Lists the waitlists that have tickets, except timed ones that are not due. A tenant can
    /// create any number of those, so most calls list only the current period. If a ticket was
    /// stored late, a later call finds it.
    pub async fn list(&mut self) -> Result<Vec<Waitlist>, QueueError> {
        let now = SystemClock.now();
        let mut listing = self.listing("0.>").await?;
        if listing.messages > 0 && self.next_full_listing <= Instant::now() {
            let began = Instant::now();
            let all = self.listing(">").await?;
            self.next_full_listing =
                began + FULL_LISTING_INTERVAL.max(began.elapsed() * FULL_LISTING_SHARE);
            self.remove_stale_tickets(&all).await?;
            listing.subjects.extend(all.subjects);
        } else if listing.messages > 0 {
            for period in Waitlist::period_of(self.listed_at)..=Waitlist::period_of(now) {
                listing.subjects.extend(self.listing(&format!("{period}.>")).await?.subjects);
            }
        }
        self.listed_at = now;
        let waitlists = listing.subjects.keys().filter_map(|subject| Waitlist::parse(subject));
        Ok(waitlists.filter(|one| !one.cause.is_timed() || one.until <= now).collect())
    }

    /// Lists the waitlists whose names match `filter`.
    async fn listing(&self, filter: &str) -> Result<Listing, QueueError> {
        let tickets = self.lane.ticket_subject(self.class, filter);
        Listing::of(&self.publisher.jetstream, &self.name, &tickets).await
    }

    /// Removes `all` tickets if their jobs have left early, so that a stream without mail is empty.
    async fn remove_stale_tickets(&self, all: &Listing) -> Result<(), QueueError> {
        let is_review = |subject: &String| {
            Waitlist::parse(subject).is_some_and(|waitlist| waitlist.cause == WaitReason::Review)
        };
        let has_only_tickets = all.messages == all.subjects.values().sum::<u64>();
        if !has_only_tickets || all.subjects.keys().any(is_review) {
            return Ok(());
        }
        // The two counts were taken at different times. A ticket is stored after its jobs, so this
        // listing includes any job that still waits.
        let jobs = self.lane.waiting_jobs(self.class);
        if Listing::of(&self.publisher.jetstream, &self.name, &jobs).await?.subjects.is_empty() {
            self.purge(&self.lane.ticket_subject(self.class, ">"), all.last_seq).await?;
        }
        Ok(())
    }

    /// Removes the messages that match `filter`, up to and including the sequence `last`.
    pub(super) async fn purge(&self, filter: &str, last: u64) -> Result<(), QueueError> {
        let purged = self.stream().await?.purge().filter(filter).sequence(last + 1).await;
        purged.map(drop).map_err(QueueError::from_request)
    }

    /// The tickets that list jobs of `tenant`, or of all for "*", page by page and each with its waitlist.
    pub(super) fn tickets_of(
        &self,
        tenant: &str,
    ) -> impl Items<Item = Result<(Waitlist, Vec<TicketEntry>), QueueError>> + Send + '_ {
        let filter = self.lane.ticket_subject(self.class, format!("*.*.{tenant}.*"));
        let pages = stream::try_unfold((Some(1), filter), async |(from, filter)| {
            let Some(from) = from else {
                return Ok::<_, QueueError>(None);
            };
            let jetstream = &self.publisher.jetstream;
            let (page, next) =
                browse(jetstream, &self.name, &filter, from, ticket::PAGE_SIZE).await?;
            let tickets = page.into_iter().filter_map(|ticket| {
                let waitlist =
                    Waitlist::parse(&ticket.subject).filter(|it| it.cause != WaitReason::Review)?;
                Some(Ok((waitlist, ticket::decode(&ticket).collect())))
            });
            Ok(Some((stream::iter(tickets), (next, filter))))
        });
        pages.try_flatten()
    }

    /// The message on `subject`. It may be stale, because any replica may serve the read.
    pub(super) async fn load(&self, subject: &str) -> Result<Option<WaitingMessage>, QueueError> {
        Ok(last_from_any(&self.stream().await?, subject).await?.as_ref().and_then(read))
    }

    pub(super) async fn load_from_leader(
        &self,
        subject: &str,
    ) -> Result<Option<WaitingMessage>, QueueError> {
        Ok(last(&self.stream().await?, subject).await?.as_ref().and_then(read))
    }

    pub(super) async fn stream(&self) -> Result<Stream<()>, QueueError> {
        let stream = self.publisher.jetstream.get_stream_no_info(&self.name).await;
        stream.map_err(QueueError::from_request)
    }

    /// Ends the wait of `listed`, whatever its cause. The jobs become ready subject to fair
    /// queuing.
    pub(super) async fn wake(
        &self,
        tenant: &Tenant,
        listed: Vec<TicketEntry>,
    ) -> Result<(), QueueError> {
        let now = Waitlist::new(tenant, WaitReason::Time, Timestamp::UNIX_EPOCH);
        self.publisher.list_on(self.lane, self.class, &now, listed).await
    }
}

fn read(stored: &StreamMessage) -> Option<WaitingMessage> {
    let message = WaitingMessage::read(stored);
    if message.is_none() {
        tracing::error!(subject = %stored.subject, "waiting message is not readable, leaving it in the queue");
    }
    message
}
