//! Makes deferred mail due now.

use std::sync::Arc;
use std::time::Duration;

use access::caller::Caller;
use access::refusal::violations::{status, status_with_retry};
use api::v1::{JobState, JobStatus};
use bytes::Bytes;
use model::{Event, Job, JobId, Order, Selectable, Selection, Tenant, Timestamp};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::OperationsService;
use super::orders::{Providers, not_reached};
use crate::messages::decisive;

/// A tenant may retry once in this time. Each retry reads all schedules, and providers take frequent ones for abuse.
const TENANT_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// A tenant may retry one job this long after its last attempt.
const JOB_INTERVAL: Duration = Duration::from_secs(60);

impl OperationsService {
    /// Uses up the tenant's retry, or says when it has the next one.
    pub(super) async fn claim_retry(&self, tenant: &Tenant) -> Result<(), Status> {
        match self.jobs.history.claim_retry(tenant, TENANT_INTERVAL).await {
            Ok(None) => Ok(()),
            Ok(Some(wait)) => {
                let problem = format!(
                    "a tenant can retry its mail once in 5 minutes; try again in {} s",
                    wait.as_secs().max(1)
                );
                Err(status(Code::ResourceExhausted, "RETRIED_RECENTLY", &problem))
            }
            Err(error) => {
                tracing::debug!(%error, "retry not counted");
                let problem =
                    "Redis does not answer, so the retry cannot be counted; try again later";
                Err(status(Code::Unavailable, "REDIS_UNAVAILABLE", problem))
            }
        }
    }

    /// Makes the selected mail due, and returns the number of messages.
    pub(super) async fn make_due(
        &self,
        selection: &Selection,
        providers: &Providers,
    ) -> Result<u64, Status> {
        let suspensions = self.orders.suspensions();
        let now = self.orders.clock.now();
        let is_selected = |job: &Bytes| {
            api::decode_job(job.clone())
                .is_ok_and(|job| is_retried(&job, selection, providers, &suspensions, now))
        };
        let due = self.orders.publisher.hasten_selected(&is_selected, now).await;
        due.map_err(|error| not_reached(&error))
    }

    /// Makes the deferred ones of `jobs` due, and returns their number.
    pub(super) async fn make_jobs_due(
        &self,
        caller: &Caller,
        jobs: &[JobStatus],
    ) -> Result<u64, Status> {
        let now = self.orders.clock.now();
        let began = Instant::now();
        let deferred: Vec<(JobId, Event)> = jobs.iter().filter_map(deferral).collect();
        let rested_since = now.checked_sub(JOB_INTERVAL).unwrap_or(now);
        let mut due = 0;
        for (job, last) in &deferred {
            if *caller == Caller::Admin || last.occurred_at <= rested_since {
                let to = last.recipient.domain();
                let hastened = self.orders.publisher.hasten(last.class, to, *job, now, began).await;
                hastened.map_err(|error| not_reached(&error))?;
                due += 1;
            }
        }
        if due == 0 && !deferred.is_empty() {
            let problem = "the message has just been tried; try again in a minute";
            let code = Code::ResourceExhausted;
            return Err(status_with_retry(code, "RETRIED_RECENTLY", problem, JOB_INTERVAL));
        }
        Ok(due)
    }
}

/// The id and the last event of a job, if it is deferred.
fn deferral(job: &JobStatus) -> Option<(JobId, Event)> {
    let last = decisive(&job.events).filter(|_| job.state() == JobState::Deferred)?;
    Some((job.job_id.parse().ok()?, api::event_from_wire(last.clone()).ok()?))
}

/// Whether `job` is selected, and is neither scheduled nor suspended. If its provider is unknown, it stays as it is
/// wherever the provider matters.
fn is_retried(
    job: &Job,
    selection: &Selection,
    providers: &Providers,
    suspensions: &[Arc<Order>],
    now: Timestamp,
) -> bool {
    let provider = providers.0.get(job.destination());
    let suspends = |order: &Arc<Order>| {
        let provider = provider.or(order.selection.provider.as_ref());
        order.selects(&Selectable::job(job, provider))
    };
    selection.selects(&Selectable::job(job, provider))
        && job.send_at.is_none_or(|send_at| send_at <= now)
        && !suspensions.iter().any(suspends)
}
