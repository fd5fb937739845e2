//! Admits and screens a pulled job, finds its pool and route, and passes it to its site.
//!
//! Invariant: only a completion record makes the worker drop a job. A waiting copy of the same job does
//! not, because a nats-server can show one that no longer exists (ADR 4).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backon::Retryable as _;
use bytes::Bytes;
use classify::SmtpStage;
use fair_queue::Flow;
use futures_util::FutureExt as _;
use model::{
    Body, Clock, EnhancedCode, EventKind, Job, Postponement, Provider, Reply, Timestamp, Verdict,
};
use queue::{Publisher, Pulled, QueueError, WaitReason};
use redis_state::History;
use routing::{RouteError, Routing};
use smtp::client::Party;
use tokio::sync::watch;

use crate::job::duplicate_risk::DuplicateRisk;
use crate::job::duplicates::Duplicates;
use crate::job::first_portion::FirstPortions;
use crate::job::screen::Screen;
use crate::job::{ActiveJob, Times};
use crate::judge::{AttemptResult, Judge, Judgement};
use crate::policy::{Policies, Stop};
use crate::settle::Settler;
use crate::sites::Sites;
use crate::sources::Sources;
use crate::sources::pools::{NotPlaced, Placement};
use crate::window::{PATIENCE, Window, WindowPermit};

/// The delay before an unreadable job is redelivered. A newer build may be able to read it.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(60);

/// While a tenant has a backlog for DNS, its jobs for unproven domains join it after this time. Most name servers that
/// work have answered by then.
const PROMPT_LOOKUP: Duration = Duration::from_millis(300);
/// The delay of a job whose pool this worker does not know.
const UNKNOWN_POOL_DELAY: Duration = Duration::from_secs(10);
/// The delay of a job whose domain's MTA-STS policy is being fetched.
const FETCH_DELAY: Duration = Duration::from_secs(5);
/// The delay before a job is redelivered if a duplicate of it is in progress in this worker.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The minimum age of a possible duplicate before its completion record is looked up.
const DUPLICATE_DELAY: Duration = Duration::from_secs(3);
/// How far the nats-server's clock may be ahead of ours.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);
/// The delays between retries of reading a completion record. Together they outlast a Redis
/// failover.
const COMPLETION_PAUSES: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(1000), Duration::from_millis(2500)];

/// Screens jobs; one for the whole worker.
pub(crate) struct Intake {
    pub(crate) routing: Arc<Routing>,
    pub(crate) sources: Arc<Sources>,
    pub(crate) policies: Policies,
    pub(crate) history: History,
    pub(crate) publisher: Publisher,
    pub(crate) settler: Arc<Settler>,
    pub(crate) judge: Arc<Judge>,
    pub(crate) window: Arc<Window>,
    pub(crate) sites: Sites,
    pub(crate) duplicates: Duplicates,
    pub(crate) screen: Screen,
    pub(crate) first_portions: FirstPortions,
    pub(crate) clock: Arc<dyn Clock>,
    /// When the connection to the queue was made.
    pub(crate) connections: watch::Receiver<Timestamp>,
    /// Whether the last lookup of a completion record failed, including its retries.
    pub(crate) redis_is_down: AtomicBool,
}

/// What to do with a pulled job.
enum Next {
    /// Send it by this route, from this pool.
    Send(Placement),
    /// End or defer it without sending it.
    Settle(Box<Judgement>),
    /// An earlier run of the job already ended it with this event.
    Ended(Bytes),
    /// Return it to the queue for this long. No reason means that it is not due yet.
    Delay(Duration, Option<Postponement>),
    /// Put it on a waitlist.
    Postpone(WaitReason),
}

impl Intake {
    /// Passes a pulled job to its site, or settles, postpones or returns it. A panic during
    /// screening quarantines the job.
    pub(crate) async fn take(&self, pulled: Pulled, window_permit: WindowPermit) {
        let Some(active) = self.read(pulled, window_permit).await else {
            return;
        };
        let age = self.clock.now().duration_since(active.times.stored).unsigned_abs();
        let admitted = tokio::select! {
            biased;
            admitted = active.window_permit.admit(active.flow(), &active.job.tenant, age) => admitted,
            () = self.settler.shutdown.requested() => return Box::pin(active.give_back()).await,
        };
        self.dispatch(active, admitted.err()).await;
    }

    /// Like [`take`](Self::take), for a job that is in progress already. If `must_wait` is set, the
    /// job is only screened, and not routed.
    pub(crate) async fn dispatch(&self, mut active: ActiveJob, must_wait: Option<WaitReason>) {
        let decided = AssertUnwindSafe(self.decide(&active, must_wait)).catch_unwind().await;
        let next = decided.unwrap_or_else(|_| {
            tracing::error!(job = %active.job.id, "screening panicked, quarantining the job");
            let detail = "the job could not be read, because of a bug in Postrider".to_owned();
            self.quarantine(&active.job, detail)
        });
        let job = active.job.id;
        match next {
            Next::Send(placement) => self.sites.push(placement, active),
            Next::Settle(judgement) => Box::pin(self.settler.settle(active, judgement)).await,
            Next::Ended(event) => {
                tracing::info!(%job, "job had ended before, recording its outcome again");
                log_unsettled(Box::pin(self.settler.settle_again(active, event.to_vec())).await);
            }
            Next::Postpone(cause) => self.sites.postpone(active, cause),
            Next::Delay(delay, reason) => {
                active.job.postponed_for = reason;
                Box::pin(self.settler.delay(active, delay)).await;
            }
        }
    }

    async fn decide(&self, active: &ActiveJob, must_wait: Option<WaitReason>) -> Next {
        if let Some(event) = self.earlier_outcome(active).await {
            return Next::Ended(event);
        }
        if let Some(judgement) = self.screen.screen(&active.job) {
            let suspended = match judgement.event.kind {
                EventKind::Expired => Box::pin(self.expired_by_provider(&active.job)).await,
                _ => None,
            };
            return Next::Settle(suspended.unwrap_or(judgement));
        }
        if let Some(early) = early(&active.job, self.clock.now()) {
            // A cancellation has woken the job, and has not reached this worker yet.
            return Next::Delay(early, None);
        }
        match must_wait {
            Some(cause) => Next::Postpone(cause),
            None => self.route_in_time(active).await,
        }
    }

    /// Routes the job, unless DNS takes long and the window has no room for more such jobs.
    async fn route_in_time(&self, active: &ActiveJob) -> Next {
        let ActiveJob { job, window_permit, .. } = active;
        let mut routing = std::pin::pin!(routing::on_behalf_of(active.flow(), self.route(active)));
        if let Some(next) = routing.as_mut().now_or_never() {
            return next;
        }
        let is_in_line = window_permit.cause() == Some(WaitReason::Dns)
            || !active.has_priority() && window_permit.has_backlog(&job.tenant, WaitReason::Dns);
        let mut patience = if is_in_line { PROMPT_LOOKUP } else { PATIENCE };
        loop {
            match tokio::time::timeout(patience, &mut routing).await {
                Ok(next) => return next,
                Err(_) if window_permit.wait_for(&job.tenant, WaitReason::Dns) => {
                    patience = PATIENCE
                }
                Err(_) => return Next::Postpone(WaitReason::Dns),
            }
        }
    }

    async fn route(&self, active: &ActiveJob) -> Next {
        let pools = self.sources.pools();
        match pools.place(&active.job, &self.routing, self.clock.now()).await {
            Ok(placement) => {
                let rules = self.screen.rules.current();
                if let Some(cause) =
                    rules.suspension_of(&active.job, Some(placement.route.provider()))
                {
                    return Next::Postpone(cause);
                }
                let delay = self.first_portions.delay(&active.job, self.clock.now());
                match delay.filter(|_| !rules.releases(&active.job)) {
                    Some(time) => Next::Delay(time, Some(Postponement::FirstPortion)),
                    None => self.under_policies(&active.job, placement).await,
                }
            }
            Err(NotPlaced::Unroutable(error)) => {
                let error = self.policies.confirm(&active.job, error).await;
                self.unroutable(&active.job, &error)
            }
            Err(NotPlaced::UnknownPool) => {
                Next::Delay(UNKNOWN_POOL_DELAY, Some(Postponement::UnknownPool))
            }
        }
    }

    /// The judgement of an expired job if a suspension held it back. Unlike the screen, this finds the job's provider.
    async fn expired_by_provider(&self, job: &Job) -> Option<Box<Judgement>> {
        let rules = self.screen.rules.current();
        let now = self.clock.now();
        if !rules.suspends_a_provider() {
            return None;
        }
        let suspension = rules.at_expiry(job, Some(&self.provider_of(job).await?))?;
        Some(Box::new(Judge::expired(job, Some(suspension), now)))
    }

    /// The provider or the relay that `job` would go to now.
    pub(crate) async fn provider_of(&self, job: &Job) -> Option<Provider> {
        let pools = self.sources.pools();
        let flow = Flow { class: job.class, tenant: Some(job.tenant.clone()), is_proven: false };
        let placing = pools.place(job, &self.routing, self.clock.now());
        Some(routing::on_behalf_of(flow, placing).await.ok()?.route.provider().clone())
    }

    /// Applies the TLS policies of the job's domain.
    async fn under_policies(&self, job: &Job, placement: Placement) -> Next {
        let provider = placement.route.provider().clone();
        let (result, hop) = match self.policies.apply(job, placement).await {
            Ok(placement) => return Next::Send(placement),
            Err(Stop::Fetching) => {
                return Next::Delay(FETCH_DELAY, Some(Postponement::TlsPolicy));
            }
            Err(Stop::Forbidden(failure)) => {
                (AttemptResult::soft(failure.class, failure.detail), failure.hop)
            }
            Err(Stop::Unconfirmed) => {
                let text =
                    "REQUIRETLS: neither DNSSEC nor MTA-STS confirms the names of the MX hosts";
                let refused = AttemptResult::Refused {
                    by: Party::Us,
                    is_second_choice: false,
                    stage: SmtpStage::MailFrom,
                    reply: Reply::new(550, Some(EnhancedCode(5, 7, 10)), text),
                };
                (refused, None)
            }
        };
        let judgement = self.judge.judge(job, &provider, result, hop, self.clock.now());
        Next::Settle(Box::new(judgement))
    }

    /// Decodes the job and registers it as in progress. An unreadable job, or a duplicate of a job
    /// in progress, returns to the queue with a delay.
    async fn read(&self, pulled: Pulled, window_permit: WindowPermit) -> Option<ActiveJob> {
        let connected = *self.connections.borrow();
        let initial_risk = DuplicateRisk::of(&pulled, connected + MAX_CLOCK_SKEW);
        let Pulled { payload, stored_at, lease, stage, .. } = pulled;
        let job = match api::decode_job(payload) {
            Ok(job) => Job { postponed_for: None, ..job },
            Err(error) => {
                tracing::error!(%error, "job is not readable, leaving it in the queue");
                lease.requeue_after(UNREADABLE_PAUSE).await;
                return None;
            }
        };
        let Some(in_progress) = self.duplicates.enter(&job, lease.handle()) else {
            tracing::info!(job = %job.id, "duplicate of a job in progress, retrying it later");
            lease.requeue_after(RETRY_DELAY).await;
            return None;
        };
        Some(ActiveJob {
            priority: self.settler.proven_domains.priority(&job, stage),
            job: Box::new(job),
            lease,
            in_progress,
            initial_risk,
            stored_at,
            was_moved: false,
            passed_scope: None,
            times: Times::new(stored_at, self.clock.now()),
            window_permit,
        })
    }

    /// The event that ended an earlier run of the job, if there is a completion record.
    async fn earlier_outcome(&self, active: &ActiveJob) -> Option<Bytes> {
        // If Redis lost its data, a submission retried with the same idempotency key stores its
        // jobs as new.
        if let Some(event) = self.history.local_completion(active.job.id) {
            return Some(event);
        }
        if !active.initial_risk.is_in_doubt() {
            return None;
        }
        self.wait_for_original(active).await;
        match self.completion(active).await {
            None if active.initial_risk.was_delivered_before() => {
                Box::pin(self.end_in_queue(&active.job)).await
            }
            completion => completion,
        }
    }

    /// An empty completion record, if the job's end is recorded with its shared body. So a duplicate does not need the
    /// body, even if Redis has lost its data (ADR 74). After an error the job is attempted. If its body is gone, it
    /// returns to the queue and is screened again.
    async fn end_in_queue(&self, job: &Job) -> Option<Bytes> {
        let Body::Shared(body) = &job.body else {
            return None;
        };
        let has_ended = self.settler.bodies.has_ended(body).await.unwrap_or_else(|error| {
            tracing::debug!(job = %job.id, %error, "ends of a body's jobs not read");
            false
        });
        has_ended.then(Bytes::new)
    }

    /// Waits if a retried submission has just stored the job again. The worker with the original
    /// does not know of this duplicate, and needs time to finish. A redelivered job is usually old
    /// enough not to wait.
    async fn wait_for_original(&self, active: &ActiveJob) {
        if active.initial_risk.was_delivered_before() {
            let age = Duration::try_from(self.clock.now().duration_since(active.stored_at));
            tokio::time::sleep(DUPLICATE_DELAY.saturating_sub(age.unwrap_or_default())).await;
        }
    }

    /// The event in the job's completion record, if there is one. Retries if Redis fails: without a
    /// response the job is sent, possibly for the second time.
    async fn completion(&self, active: &ActiveJob) -> Option<Bytes> {
        let job = active.job.id;
        let is_duplicate_at_most = !active.initial_risk.may_have_run();
        let is_down = self.redis_is_down.load(Ordering::Relaxed);
        let pauses: &[Duration] = if is_duplicate_at_most && is_down {
            // Such jobs rarely have a record, and retries would stall a whole campaign in the
            // window.
            &[]
        } else {
            &COMPLETION_PAUSES
        };
        let completion = (|| self.history.done(job))
            .retry(pauses.iter().copied())
            .notify(|error, _| tracing::debug!(%job, %error, "completion record not read"))
            .await;
        self.redis_is_down.store(completion.is_err(), Ordering::Relaxed);
        completion.unwrap_or_default()
    }

    fn unroutable(&self, job: &Job, error: &RouteError) -> Next {
        let verdict = Verdict { class: error.bounce_class(), permanence: error.permanence() };
        let result = AttemptResult::Failed { verdict, detail: error.to_string() };
        let provider = Provider::new(job.destination().as_str());
        let judgement = self.judge.judge(job, &provider, result, None, self.clock.now());
        Next::Settle(Box::new(judgement))
    }

    fn quarantine(&self, job: &Job, detail: String) -> Next {
        Next::Settle(Box::new(Judge::quarantined(job, detail, self.clock.now())))
    }
}

/// The time left until `send_at`. `None` up to one second, which is the precision of waitlists.
fn early(job: &Job, now: Timestamp) -> Option<Duration> {
    let until = Duration::try_from(now.duration_until(job.send_at?)).ok()?;
    (until > Duration::from_secs(1)).then_some(until)
}

fn log_unsettled(settled: Result<(), QueueError>) {
    if let Err(error) = settled {
        tracing::warn!(%error, "job not settled, leaving it to redelivery");
    }
}
