//! Stores waiting jobs and their tickets (ADR 4, ADR 18).

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_ID;
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use model::{Class, Domain, JobId, Sabotage, Timestamp};

use super::message::WaitingMessage;
use super::ticket::{self, TicketEntry};
use crate::jobs::batch;
use crate::nats::commit::{self, Entry};
use crate::nats::group::{BatchLimits, Committed, Item};
use crate::{Batching, JobRef, Lane, Publisher, QueueError, WaitReason, Waitlist};

/// Under load, a commit waits briefly for more jobs, because they have to wait anyway.
pub(crate) const BATCH_LIMITS: BatchLimits =
    BatchLimits { linger: Duration::from_millis(10), ..commit::BATCH_LIMITS };

/// A job to put on a waitlist.
#[derive(Debug, Clone)]
pub(crate) struct NewWait {
    id: JobId,
    to: Domain,
    waitlist: Waitlist,
    is_first_turn: bool,
    payload: Bytes,
    batching: Batching,
}

impl Item for NewWait {
    fn bytes(&self) -> usize {
        self.payload.len()
    }
}

impl NewWait {
    fn new(job: JobRef<'_>, cause: WaitReason, until: Timestamp, payload: Bytes) -> Self {
        Self {
            id: job.id,
            to: job.to.clone(),
            waitlist: Waitlist::new(job.tenant, cause, until),
            is_first_turn: false,
            payload,
            batching: Batching::Allowed,
        }
    }
}

impl Publisher {
    /// Puts a job on the waitlist for `cause`, with the deadline `until`. Once this returns, the
    /// job is stored and synced on a quorum. With [`Batching::Single`], it replaces an earlier wait
    /// that was stored in the same way.
    pub async fn wait(
        &self,
        job: JobRef<'_>,
        cause: WaitReason,
        until: Timestamp,
        payload: Bytes,
        batching: Batching,
    ) -> Result<(), QueueError> {
        let batching = if Sabotage::WaitWithJobId.is_on() { Batching::Single } else { batching };
        self.store_wait(job, NewWait { batching, ..NewWait::new(job, cause, until, payload) }).await
    }

    pub(crate) async fn wait_for_first_turn(
        &self,
        job: JobRef<'_>,
        expires_at: Timestamp,
        payload: Bytes,
    ) -> Result<(), QueueError> {
        let wait = NewWait::new(job, WaitReason::Turn, expires_at, payload);
        self.store_wait(job, NewWait { is_first_turn: true, ..wait }).await
    }

    /// Stores `wait` in a group commit, or separately if that fails and a retry is safe.
    async fn store_wait(&self, job: JobRef<'_>, wait: NewWait) -> Result<(), QueueError> {
        let lane = self.lanes.lane(job.to, job.id);
        let group = &self.streams(lane, job.class).waiting;
        match group.commit(wait.clone(), |waits| self.store_waits(lane, job.class, waits)).await {
            Committed::Stored => Ok(()),
            // The job may be stored in a batch, which a retry would not replace.
            Committed::Unknown if wait.batching == Batching::Allowed => Err(QueueError::NotKnown),
            Committed::RetryAlone | Committed::Unknown => {
                let _permit = self.single_publish_permits.acquire().await;
                let message =
                    message(lane, job.class, &[&NewWait { is_first_turn: false, ..wait }]);
                self.publish(entry(&message)).await?;
                let listing =
                    self.list_on(lane, job.class, &message.waitlist, vec![message.listed()]);
                listing.await.map_err(|_| QueueError::NotKnown)
            }
        }
    }

    /// Stores jobs of one stream. Returns the result for each job, in order.
    async fn store_waits(&self, lane: Lane, class: Class, waits: Vec<NewWait>) -> Vec<Committed> {
        let batches = batch::group(waits.iter().map(|wait| {
            let key = (&wait.to, &wait.waitlist, wait.is_first_turn);
            ((wait.batching == Batching::Allowed).then_some(key), wait.bytes())
        }));
        let messages = batches.iter().map(|positions| {
            message(lane, class, &Vec::from_iter(positions.iter().map(|at| &waits[*at])))
        });
        let messages: Vec<WaitingMessage> = messages.collect();
        let mut waitlists: BTreeMap<&Waitlist, Vec<TicketEntry>> = BTreeMap::new();
        for message in &messages {
            waitlists.entry(&message.waitlist).or_default().push(message.listed());
        }
        let tickets = waitlists.into_iter().map(|(waitlist, listed)| {
            ticket::encode(lane.ticket_subject(class, waitlist), &listed)
        });
        let entries: Vec<Entry> = messages.iter().map(entry).chain(tickets).collect();
        let (messages, tickets) = entries.split_at(messages.len());
        let Err(error) = self.store_in_order(&entries, messages.len()).await else {
            return vec![Committed::Stored; waits.len()];
        };
        let mut stored = self.publish_each_again(messages, &error).await;
        if stored.contains(&Committed::Stored) {
            let listing = join_all(tickets.iter().map(|ticket| self.publish(ticket.clone()))).await;
            if listing.iter().any(Result::is_err) {
                // If some jobs were stored, the repair of lost tickets finds them.
                stored.fill(Committed::Unknown);
            }
        }
        Committed::by_item(&batches, stored)
    }

    /// Stores `entries`. The first `messages` entries are stored before the rest.
    async fn store_in_order(&self, entries: &[Entry], messages: usize) -> Result<(), QueueError> {
        if entries.len() >= commit::MIN_BATCH {
            return commit::store_all(&self.jetstream, entries).await;
        }
        for part in <[_; 2]>::from(entries.split_at(messages)) {
            try_join_all(part.iter().map(|entry| commit::publish_one(&self.jetstream, entry)))
                .await?;
        }
        Ok(())
    }

    /// Stores a ticket that puts `listed` on `waitlist`.
    pub(super) async fn list_on(
        &self,
        lane: Lane,
        class: Class,
        waitlist: &Waitlist,
        listed: Vec<TicketEntry>,
    ) -> Result<(), QueueError> {
        let ticket = ticket::encode(lane.ticket_subject(class, waitlist), &listed);
        self.publish(ticket).await
    }
}

/// The message for `waits`, which have the same domain and waitlist.
fn message(lane: Lane, class: Class, waits: &[&NewWait]) -> WaitingMessage {
    let first = waits[0];
    let id = if waits.len() == 1 { first.id } else { JobId::fresh() };
    WaitingMessage {
        subject: lane.waiting_subject(class, &first.to, id),
        sequence: 0,
        waitlist: first.waitlist.clone(),
        is_first_turn: first.is_first_turn,
        jobs: waits.iter().map(|wait| (wait.id, wait.payload.clone())).collect(),
    }
}

/// The write for `message`, with a deduplication id that is unique to this write. With the job's
/// id, JetStream would drop the job's next wait as a duplicate, and the acknowledgement that
/// follows would lose the mail (ADR 4).
fn entry(message: &WaitingMessage) -> Entry {
    let id = if Sabotage::WaitWithJobId.is_on() { message.jobs[0].0 } else { JobId::fresh() };
    let mut entry = message.entry();
    entry.headers.insert(NATS_MESSAGE_ID, id.to_string());
    entry
}
