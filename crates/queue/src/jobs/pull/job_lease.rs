//! The lease of a pulled job. It ends when the job is settled or returned. Jobs that share a message (ADR 18) each
//! have a lease, and are acknowledged together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_nats::jetstream::AckKind;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::acks::Delivery;
use super::job_leases::LeaseHandle;
use crate::jobs::publish::ready::Requeuer;

/// How long `settle_with_backpressure` waits for nats-server's confirmation.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A NATS message in progress: one job or a batch.
///
/// Dropping it ends the lease. Unless it is settled, nats-server redelivers it after `ack_wait`.
#[derive(Debug)]
struct LeasedMessage {
    lease: LeaseHandle,
    /// How many of its jobs are not settled.
    unsettled: AtomicUsize,
    confirmation: Mutex<Option<ConfirmationChannel>>,
}

/// Notifies waiters when the message has been acknowledged.
type ConfirmationChannel = (oneshot::Sender<()>, Shared<oneshot::Receiver<()>>);

impl LeasedMessage {
    /// Returns a receiver that fires when the message has been acknowledged.
    fn subscribe(&self) -> Shared<oneshot::Receiver<()>> {
        let mut confirmation = self.confirmation.lock();
        let (_, receiver) = confirmation.get_or_insert_with(|| {
            let (sender, receiver) = oneshot::channel();
            (sender, receiver.shared())
        });
        receiver.clone()
    }

    fn take_sender(&self) -> Option<oneshot::Sender<()>> {
        let mut confirmation = self.confirmation.lock();
        confirmation.take().map(|(sender, _)| sender)
    }

    /// Counts one job as settled. After the last job, returns the delivery to acknowledge, unless a
    /// newer lease has replaced this one.
    fn settle_one(&self) -> Option<Delivery> {
        let is_last = self.unsettled.fetch_sub(1, Ordering::AcqRel) == 1;
        is_last.then(|| self.lease.delivery()).flatten()
    }
}

impl Drop for LeasedMessage {
    fn drop(&mut self) {
        self.lease.end();
    }
}

/// The data needed to requeue one job of a batch.
#[derive(Debug)]
struct BatchMember {
    requeuer: Arc<Requeuer>,
    payload: Bytes,
}

/// The lease of one job. Dropping it ends the lease: after `ack_wait`, nats-server delivers the job again. If the job
/// shares a message with others, this happens after these are settled or dropped, too.
#[derive(Debug)]
pub struct JobLease {
    message: Arc<LeasedMessage>,
    /// `None` unless the job came in a batch.
    batch_member: Option<BatchMember>,
}

impl JobLease {
    /// The lease of a message with a single job.
    pub(crate) fn of(lease: LeaseHandle) -> Self {
        let message =
            LeasedMessage { lease, unsettled: AtomicUsize::new(1), confirmation: Mutex::default() };
        Self { message: Arc::new(message), batch_member: None }
    }

    /// Splits the lease of a batch into one lease for each of its `jobs`.
    pub(crate) fn share(self, jobs: Vec<Bytes>, requeuer: Requeuer) -> Vec<(Bytes, Self)> {
        let message = self.message;
        let requeuer = Arc::new(requeuer);
        message.unsettled.store(jobs.len(), Ordering::Release);
        let leases = jobs.into_iter().map(|payload| {
            let batch_member =
                BatchMember { requeuer: Arc::clone(&requeuer), payload: payload.clone() };
            let lease = Self { message: Arc::clone(&message), batch_member: Some(batch_member) };
            (payload, lease)
        });
        leases.collect()
    }

    /// Whether the lease is valid with a safety margin. Check this before any step that two workers
    /// must not both take.
    pub fn is_valid(&self) -> bool {
        self.message.lease.is_valid()
    }

    /// Like [`Self::is_valid`], but waits for a renewal that is only late, for up to a third of `ack_wait`. Use it before
    /// giving a job up: under overload all renewals are late, and redelivered jobs would add to the load.
    pub async fn holds(&self) -> bool {
        self.is_valid() || Box::pin(self.message.lease.wait_until_renewed()).await
    }

    /// Whether the lease can no longer be renewed.
    pub fn is_lost(&self) -> bool {
        self.message.lease.is_lost()
    }

    /// Whether another worker may also hold the job, because nats-server has died since the
    /// delivery or is unreachable.
    pub fn may_be_shared(&self) -> bool {
        self.message.lease.may_be_shared()
    }

    /// Whether all other jobs of the same message are settled.
    fn is_last(&self) -> bool {
        self.message.unsettled.load(Ordering::Acquire) == 1
    }

    /// A handle to check whether the lease is still valid.
    pub fn handle(&self) -> LeaseHandle {
        self.message.lease.clone()
    }

    /// Settles the job. nats-server removes it at once, or after all other jobs of its message are settled, too.
    pub async fn settle_now(self) {
        if let Some(delivery) = self.message.settle_one() {
            self.message.lease.acks().send(&delivery, AckKind::Ack).await;
            if let Some(confirmation) = self.message.take_sender() {
                // The receivers may have stopped waiting.
                let _ = confirmation.send(());
            }
        }
    }

    /// Settles the job. nats-server removes it within a second or two, or after all other jobs of its message are
    /// settled, too.
    pub fn settle(self) {
        self.acknowledge_later();
    }

    /// Settles the job, and waits until nats-server has confirmed it. This can take as long as the
    /// other jobs of its message. Returns whether it was confirmed.
    pub async fn settle_and_wait(self) -> bool {
        let confirmation = self.message.subscribe();
        self.acknowledge_later();
        // If another job of the message is dropped unsettled, the channel closes only when the
        // message is freed. So release our reference first.
        drop(self);
        confirmation.await.is_ok()
    }

    /// Settles a job during a bulk operation, with backpressure. If it is the last job of its
    /// message, waits a limited time for nats-server to confirm the acknowledgement.
    ///
    /// nats-server syncs each acknowledgement. If a caller settles faster than that,
    /// acknowledgements pile up. Then settled jobs are delivered again, and leases are confirmed
    /// too late.
    pub async fn settle_with_backpressure(self) {
        if self.is_last() {
            self.message.lease.acks().hurry();
            let _ = tokio::time::timeout(CONFIRMATION_TIMEOUT, self.settle_and_wait()).await;
        } else {
            self.acknowledge_later();
        }
    }

    /// Counts the job as settled. After the last job, queues the message's acknowledgement.
    fn acknowledge_later(&self) {
        if let Some(delivery) = self.message.settle_one() {
            let confirmation = self.message.take_sender();
            self.message.lease.acks().add(delivery, confirmation);
        }
    }

    /// Returns the job to the queue for immediate redelivery.
    pub async fn release(self) {
        self.give_back(None).await;
    }

    /// Returns the job to the queue for redelivery after `delay`, or at once if it is part of a
    /// batch.
    pub async fn requeue_after(self, delay: Duration) {
        self.give_back(Some(delay)).await;
    }

    async fn give_back(mut self, delay: Option<Duration>) {
        let Some(delivery) = self.message.lease.delivery() else {
            return;
        };
        let acks = self.message.lease.acks();
        if let Some(BatchMember { requeuer, payload, .. }) = self.batch_member.take() {
            if !acks.is_current(delivery.connection) {
                return;
            }
            match requeuer.store(payload).await {
                Ok(()) => self.settle(),
                Err(error) => {
                    tracing::debug!(%error, "job of a batch not requeued, leaving it to redelivery");
                }
            }
            return;
        }
        acks.send(&delivery, AckKind::Nak(delay)).await;
    }
}
