//! Stores the outcome of an attempt, and only then acknowledges the job (ADR 4).
//!
//! - A final outcome: completion record, failure for the bounce mail, event, acknowledgement.
//! - A deferral: next wait, event, acknowledgement.
//!
//! If the worker dies between two steps, the job is redelivered. The next worker finds the
//! completion record and continues from there, or else attempts the job again.

pub(crate) mod failures;
pub(crate) mod problem_detector;
pub(crate) mod trace;
pub(crate) mod traffic;

use std::sync::Arc;
use std::time::Duration;

use model::{Body, Clock, Event, EventKind, Job, JobId, Timestamp};
use queue::{Batching, EventRecorder, JobLease, Publisher, QueueError, SharedBodies, WaitReason};
use redis_state::History;
use runtime::Shutdown;
use telemetry::Traces;
use tokio::sync::oneshot;

use self::failures::FailureRecorder;
use self::traffic::Traffic;
use crate::job::ActiveJob;
use crate::job::proven::ProvenDomains;
use crate::judge::Judgement;
use crate::metrics::DeliveryMetrics;

/// The first delay before a waiting job is published again. It doubles up to [`MAX_RETRY_DELAY`], so
/// that retries do not overload a full queue.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(8);
/// How often a completion record is renewed while settling waits for the queue.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// Until its job is acknowledged, a completion record outlives the job by this much. After an outage of any shorter
/// length, the redelivered job finds it.
const MAX_OUTAGE: Duration = Duration::from_secs(7 * 86_400);
/// How long shutdown waits for the queue to store events and to confirm acknowledgements.
pub(crate) const QUEUE_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long shutdown waits for pending writes to Redis.
pub(crate) const REDIS_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Dropped when the completion record is written, or when none will be. This wakes the receiver.
#[derive(Debug, Default)]
pub(crate) struct CompletionSignal {
    _sender: Option<oneshot::Sender<()>>,
}

impl CompletionSignal {
    /// Wraps the sending end of the signal.
    pub(crate) fn new(sender: oneshot::Sender<()>) -> Self {
        Self { _sender: Some(sender) }
    }
}

/// A completion record: the final event of a job, in case the job is delivered again.
struct Completion {
    job: JobId,
    /// The encoded event. Empty if an earlier run is known to have recorded it.
    event: Vec<u8>,
    /// Its TTL until the job is acknowledged.
    ttl: Duration,
}

/// Settles jobs.
pub(crate) struct Settler {
    pub(crate) publisher: Publisher,
    pub(crate) bodies: SharedBodies,
    pub(crate) events: EventRecorder,
    pub(crate) failures: FailureRecorder,
    pub(crate) history: History,
    pub(crate) clock: Arc<dyn Clock>,
    /// The time after which the queue delivers a job again if its lease is not renewed.
    pub(crate) ack_wait: Duration,
    pub(crate) proven_domains: ProvenDomains,
    pub(crate) metrics: DeliveryMetrics,
    pub(crate) traces: Traces,
    /// Recent results, for operators.
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) detector: Arc<problem_detector::ProblemDetector>,
    pub(crate) shutdown: Shutdown,
}

impl Settler {
    /// Stores `judgement`, and then acknowledges the job.
    pub(crate) async fn settle(&self, active: ActiveJob, judgement: Box<Judgement>) {
        self.settle_and_signal(active, judgement, CompletionSignal::default()).await;
    }

    /// Like [`Self::settle`]. Drops `signal` when the completion record is written, or when none
    /// will be.
    pub(crate) async fn settle_and_signal(
        &self,
        active: ActiveJob,
        judgement: Box<Judgement>,
        signal: CompletionSignal,
    ) {
        let event = &judgement.event;
        // A delivery is recorded even without a valid lease. Any other result is left to the worker
        // that gets the job next.
        if event.kind != EventKind::Delivered && !self.holds(&active.lease).await {
            return tracing::info!(job = %active.job.id, "job lease lost, leaving the job to redelivery");
        }
        if event.kind == EventKind::Delivered {
            self.proven_domains.record_delivery(active.job.destination());
        }
        self.metrics.settled(&active, event);
        trace::record(&self.traces, &active, event);
        self.traffic.record_attempt(event);
        self.detector
            .record(&judgement, |provider| self.metrics.label(provider) != telemetry::OTHER);
        let settled = match event.next_attempt_at {
            Some(at) => {
                drop(signal);
                Box::pin(self.defer(active, event, at)).await
            }
            None => self.end(active, event, signal).await,
        };
        if let Err(error) = settled {
            tracing::warn!(%error, "job not settled, leaving it to redelivery");
        }
    }

    /// Records the `event` from an existing completion record, and acknowledges the job.
    pub(crate) async fn settle_again(
        &self,
        active: ActiveJob,
        event: Vec<u8>,
    ) -> Result<(), QueueError> {
        let completion = self.completion(&active, event);
        self.record_outcome(&active.job, &completion).await?;
        self.acknowledge(active, &completion).await;
        Ok(())
    }

    async fn end(
        &self,
        active: ActiveJob,
        event: &Event,
        signal: CompletionSignal,
    ) -> Result<(), QueueError> {
        let mut completion = self.completion(&active, api::encode_event(event));
        let Completion { job, ttl, .. } = completion;
        let lifetime = self.remaining_lifetime(&active.job);
        let mut final_ttl = Some(active.duplicate_risk().completion_ttl(lifetime));
        match self.history.mark_done(job, &completion.event, ttl).await {
            Ok(None) => {}
            Ok(Some(earlier)) => {
                tracing::info!(%job, "job had ended before, keeping its first outcome");
                completion.event = earlier.to_vec();
                final_ttl = None;
            }
            Err(error) => tracing::debug!(%job, %error, "completion record not written"),
        }
        drop(signal);
        self.record_outcome(&active.job, &completion).await?;
        if active.initial_risk.was_delivered_before() {
            // An earlier worker may have stored it as waiting before it died. That would send the job again.
            Box::pin(self.publisher.remove_waiting((&*active.job).into())).await?;
        }
        let is_confirmed = self.acknowledge(active, &completion).await;
        if let Some(ttl) = final_ttl.filter(|_| is_confirmed) {
            Box::pin(self.history.expire_done(job, ttl)).await;
        }
        Ok(())
    }

    /// Acknowledges a job whose final event is stored, and gives up its claim on a shared body. Returns whether the queue
    /// has confirmed it.
    async fn acknowledge(&self, active: ActiveJob, completion: &Completion) -> bool {
        let ActiveJob { job, lease, in_progress, window_permit, .. } = active;
        if let Body::Shared(body) = &job.body {
            self.bodies.end(body);
        }
        // From here on, a duplicate finds the completion record.
        drop((job, window_permit, in_progress));
        tokio::select! {
            is_confirmed = self.renew_during(completion, lease.settle_and_wait()) => is_confirmed,
            () = self.flush_deadline() => false,
        }
    }

    async fn defer(
        &self,
        active: ActiveJob,
        event: &Event,
        at: Timestamp,
    ) -> Result<(), QueueError> {
        let batching = active.duplicate_risk().batching();
        let ActiveJob { mut job, lease, .. } = active;
        job.attempt = event.attempt;
        if !self.store_wait(&job, &lease, WaitReason::Time, at, batching).await {
            return Ok(());
        }
        active.in_progress.mark_stored();
        self.record(api::encode_event(event)).await?;
        // Acknowledge at once: a redelivery would be a duplicate of the waiting job.
        lease.settle_now().await;
        Ok(())
    }

    /// Puts the job back into the queue for `delay`. It was not attempted.
    pub(crate) async fn delay(&self, active: ActiveJob, delay: Duration) {
        let until = self.after(delay).min(active.job.expires_at);
        self.put_back(active, WaitReason::Time, until).await;
    }

    /// Puts the job on the waitlist for `cause`, at most until it expires. It was not attempted.
    pub(crate) async fn postpone(&self, active: ActiveJob, cause: WaitReason) {
        let Job { tenant, recipient, .. } = &*active.job;
        tracing::trace!(%tenant, domain = %recipient.domain(), %cause, "job postponed");
        let until = active.job.expires_at;
        self.put_back(active, cause, until).await;
    }

    async fn put_back(&self, active: ActiveJob, cause: WaitReason, until: Timestamp) {
        let batching = active.duplicate_risk().batching();
        let ActiveJob { job, lease, .. } = active;
        if !self.store_wait(&job, &lease, cause, until, batching).await {
            return;
        }
        active.in_progress.mark_stored();
        // Backpressure: the job keeps its space in the window, so a backlog is postponed no faster
        // than nats-server can remove it.
        lease.settle_with_backpressure().await;
    }

    /// Stores the job's next wait, with unlimited retries. Returns
    /// `false` and leaves the job to redelivery if the lease is lost, or on
    /// [`QueueError::NotKnown`].
    ///
    /// A write that failed may still have stored the job. So each retry sets a deadline far enough ahead, and replaces the
    /// previous wait under the job's own subject. A job that another worker may have uses that subject from the start, so
    /// that it replaces the wait of its duplicate, too.
    async fn store_wait(
        &self,
        job: &Job,
        lease: &JobLease,
        cause: WaitReason,
        mut until: Timestamp,
        mut batching: Batching,
    ) -> bool {
        let mut pause = FIRST_RETRY_DELAY;
        loop {
            if !self.holds(lease).await {
                tracing::info!(job = %job.id, "job lease lost, leaving the job to redelivery");
                return false;
            }
            let payload = api::encode_job(job).into();
            let error = match self.publisher.wait(job.into(), cause, until, payload, batching).await
            {
                Ok(()) => return true,
                // The job may be stored already. Its redelivery counts as a possible duplicate.
                Err(QueueError::NotKnown) => {
                    tracing::info!(job = %job.id, "not known whether the waiting job is stored, leaving it to redelivery");
                    return false;
                }
                Err(error) => error,
            };
            tracing::warn!(job = %job.id, %error, "waiting job not stored, publishing again");
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_RETRY_DELAY);
            until = until.max(self.after(2 * self.ack_wait));
            batching = Batching::Single;
        }
    }

    /// Whether `lease` is valid. Waits for a late renewal, unless the worker shuts down.
    pub(crate) async fn holds(&self, lease: &JobLease) -> bool {
        let waiting = async {
            tokio::select! {
                holds = lease.holds() => holds,
                () = self.shutdown.requested() => lease.is_valid(),
            }
        };
        lease.is_valid() || Box::pin(waiting).await
    }

    /// How much of the job's lifetime is left.
    fn remaining_lifetime(&self, job: &Job) -> Duration {
        let left = job.expires_at.duration_since(self.clock.now());
        Duration::try_from(left).unwrap_or_default()
    }

    fn after(&self, delay: Duration) -> Timestamp {
        self.clock.now().checked_add(delay).unwrap_or(Timestamp::MAX)
    }

    /// Records the failure for a bounce mail, if one is needed, and then the job's final event.
    async fn record_outcome(&self, job: &Job, completion: &Completion) -> Result<(), QueueError> {
        if completion.event.is_empty() {
            return Ok(());
        }
        let recording = async {
            if job.wants_bounce_mail {
                // Boxed, because this future is large and rarely needed.
                Box::pin(self.failures.record(job, &completion.event)).await?;
            }
            self.record(completion.event.clone()).await
        };
        self.renew_during(completion, recording).await
    }

    /// Waits for `settling`, and renews the completion record meanwhile. The wait can take hours if
    /// the queue is full or another job of the batch is slow. If Redis lost the record, a redelivered
    /// job would be sent twice.
    async fn renew_during<T>(
        &self,
        completion: &Completion,
        settling: impl Future<Output = T>,
    ) -> T {
        tokio::pin!(settling);
        loop {
            let Completion { job, event, ttl } = completion;
            match tokio::time::timeout(RENEWAL_INTERVAL, &mut settling).await {
                Ok(settled) => return settled,
                Err(_) => match Box::pin(self.history.keep_done(*job, event, *ttl)).await {
                    Ok(()) => {}
                    Err(error) => tracing::debug!(%job, %error, "completion record not renewed"),
                },
            }
        }
    }

    /// Waits until an event is stored, or until the flush deadline at shutdown. If the event is not
    /// stored, the job is redelivered and the next worker records an event.
    async fn record(&self, event: Vec<u8>) -> Result<(), QueueError> {
        let recording = async {
            let recorded = self.events.record(event).await?;
            let recorded = recorded.await;
            recorded.map_err(|_| QueueError::Refused("the event recorder has ended".into()))
        };
        tokio::select! {
            recorded = recording => recorded,
            () = self.flush_deadline() => Err(QueueError::NotKnown),
        }
    }

    /// Resolves [`QUEUE_FLUSH_TIMEOUT`] after shutdown begins, or after this call if that is later.
    async fn flush_deadline(&self) {
        self.shutdown.requested().await;
        tokio::time::sleep(QUEUE_FLUSH_TIMEOUT).await;
    }

    /// The completion record for a job that ended with `event`.
    fn completion(&self, active: &ActiveJob, event: Vec<u8>) -> Completion {
        let lifetime = self.remaining_lifetime(&active.job);
        Completion { job: active.job.id, event, ttl: lifetime + MAX_OUTAGE }
    }
}
