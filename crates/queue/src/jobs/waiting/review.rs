//! Reviews: a worker scans the waiting jobs of one tenant, and wakes those that a cancellation or a
//! retry applies to.
//!
//! The request for a review is a ticket in each waiting stream. It is removed only after the review has ended, so the
//! review is done even if its caller and its worker die. One review serves all requests that it finds at its start.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_nats::HeaderMap;
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use model::{Clock as _, JobId, SystemClock, Tenant, Timestamp};

use super::ticket::{self, TicketEntry};
use crate::nats::browse::read_page;
use crate::nats::commit::Entry;
use crate::{Publisher, QueueError, WaitReason, Waitlist, Waitlists};

/// How many requests are stored at once, and how many messages are read at once.
const CONCURRENCY: usize = 32;

/// A waiting job under review.
#[derive(Debug)]
pub struct Review {
    /// The job, as it is stored.
    pub payload: Bytes,
    /// What it waits for.
    pub cause: WaitReason,
    /// The payloads of the review requests that were made while the job was waiting.
    pub notes: Arc<[Bytes]>,
}

impl Publisher {
    /// Requests a review of the waiting jobs of `tenant`, or of every tenant that has any, no
    /// earlier than `at`. `note` is passed to the reviewer unchanged.
    pub async fn request_review(
        &self,
        tenant: Option<&Tenant>,
        at: Timestamp,
        note: Bytes,
    ) -> Result<(), QueueError> {
        let mut requests = Vec::new();
        for waitlists in self.all_waitlists() {
            let tenants = match tenant {
                Some(tenant) => BTreeSet::from([tenant.clone()]),
                None => waitlists.tenants().await?,
            };
            requests.extend(tenants.iter().map(|tenant| {
                let waitlist = Waitlist::new(tenant, WaitReason::Review, at);
                let subject = waitlists.lane.ticket_subject(waitlists.class, waitlist);
                Entry { subject, headers: HeaderMap::new(), payload: note.clone() }
            }));
        }
        let storing = stream::iter(requests).map(|request| self.publish(request));
        storing.buffer_unordered(CONCURRENCY).try_collect().await
    }
}

impl Waitlists {
    async fn tenants(&self) -> Result<BTreeSet<Tenant>, QueueError> {
        let tickets = self.lane.ticket_subject(self.class, ">");
        let stream = self.stream().await?;
        let subjects =
            stream.info_with_subjects(tickets).await.map_err(QueueError::from_request)?;
        let tenant =
            |(subject, _): (String, _)| future::ok(Waitlist::parse(&subject).map(|it| it.tenant));
        subjects.try_filter_map(tenant).try_collect().await.map_err(QueueError::from_request)
    }

    /// Serves the requests on the waitlists `requested`, which belong to `tenant`: wakes each of its waiting jobs for
    /// which `wakes` is true.
    pub async fn review<Wakes: Future<Output = bool>>(
        &self,
        tenant: &Tenant,
        requested: &[Waitlist],
        wakes: impl Fn(Review) -> Wakes,
    ) -> Result<(), QueueError> {
        let jetstream = &self.publisher.jetstream;
        let mut requests = Vec::new();
        let mut served = Vec::new();
        for waitlist in requested {
            let subject = self.lane.ticket_subject(self.class, waitlist);
            let (page, _) =
                read_page(jetstream, &self.name, &subject, 1, ticket::PAGE_SIZE).await?;
            served.extend(page.last().map(|last| (subject, last.sequence)));
            requests.extend(page.into_iter().map(|request| (request.sequence, request.payload)));
        }
        if requests.is_empty() {
            return Ok(());
        }
        // Later tickets list jobs that a worker has checked in the meantime. If they were included,
        // the review might never end.
        let info = self.stream().await?.get_info().await.map_err(QueueError::from_request)?;
        let end = info.state.last_sequence;
        let entries = self
            .tickets_of(tenant.as_str())
            .try_take_while(|(_, ticket)| future::ok(ticket.iter().all(|it| it.sequence <= end)))
            // Jobs that are due will be promoted anyway.
            .try_filter(|(waitlist, _)| future::ready(waitlist.until > SystemClock.now()))
            .map_ok(|(Waitlist { cause, .. }, ticket)| {
                stream::iter(ticket).map(move |listed| Ok::<_, QueueError>((cause, listed)))
            });
        // A deferred job often has a ticket of its own, so a chunk spans tickets.
        let mut chunks = entries.try_flatten().try_chunks(CONCURRENCY).boxed();
        while let Some(chunk) = chunks.try_next().await.map_err(|error| error.1)? {
            let reviewing = chunk.into_iter().map(|entry| self.to_wake(entry, &requests, &wakes));
            let woken = Vec::from_iter(try_join_all(reviewing).await?.into_iter().flatten());
            if !woken.is_empty() {
                self.wake(tenant, woken).await?;
            }
        }
        for (subject, last) in served {
            self.purge(&subject, last).await?;
        }
        Ok(())
    }

    /// Those of the `listed` jobs for which `wakes` is true, if there are any.
    async fn to_wake<Wakes: Future<Output = bool>>(
        &self,
        (cause, listed): (WaitReason, TicketEntry),
        requests: &[(u64, Bytes)],
        wakes: &impl Fn(Review) -> Wakes,
    ) -> Result<Option<TicketEntry>, QueueError> {
        let loaded = self.load(&listed.subject).await?;
        let Some(message) = loaded.filter(|message| message.matches_entry(&listed)) else {
            return Ok(None);
        };
        let later = requests.iter().filter(|(sequence, _)| *sequence > listed.sequence);
        let notes: Arc<[Bytes]> = later.map(|(_, note)| note.clone()).collect();
        let review = |(_, payload): &(JobId, Bytes)| {
            wakes(Review { payload: payload.clone(), cause, notes: Arc::clone(&notes) })
        };
        let answers = join_all(message.jobs.iter().map(review)).await;
        let chosen =
            message.jobs.iter().zip(answers).filter_map(|(job, wakes)| wakes.then_some(job));
        Ok(Some(TicketEntry::new(&message.subject, chosen)).filter(|it| !it.jobs.is_empty()))
    }
}
