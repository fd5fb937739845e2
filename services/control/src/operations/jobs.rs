//! Finds jobs in the queue and in workers.

use std::sync::Arc;

use access::caller::Caller;
use access::refusal::violations::unavailable_with_advice;
use api::internal::{HeldJob, ProviderTraffic, WorkerQuestion};
use api::v1::{Cause, Event as WireEvent, ExplainResponse, Explanation, JobStatus, Limit, TopRow};
use classify::Classifier;
use model::{Clock, Event, JobId, MailRule, MessageId, Provider, Selectable, Tenant};
use queue::{JobRef, Publisher, Queue, QueueError};
use redis_state::History;
use tokio::time::Instant;
use tonic::Status;

use super::explain::JobFacts;
use super::forecast::Forecast;
use super::snapshots::{Snapshot, Snapshots, WorkerReports, ask};
use super::top;
use super::unpulled::UnpulledJobsCache;
use crate::messages;
use crate::messages::logged::LoggedMail;
use crate::messages::look_up::{MessageJobs, look_up, unknown_id};
use crate::reputation::GuardRecords;
use crate::tenants::Tenants;

/// The maximum number of jobs that one response explains.
const MAX_JOBS: usize = 100;

/// Explains why jobs wait.
pub(crate) struct Jobs {
    pub(crate) queue: Queue,
    pub(crate) publisher: Publisher,
    pub(crate) history: History,
    pub(crate) logged: LoggedMail,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) classifier: Classifier,
    /// The tenants to search if a request names none.
    pub(crate) tenants: Tenants,
    pub(crate) guard: GuardRecords,
}

/// The first jobs of a message.
struct ShownJobs {
    message_id: String,
    statuses: Vec<JobStatus>,
    more_jobs: usize,
}

impl Jobs {
    /// Explains the jobs of `id`. `snapshots` is asked for the waiting mail only if a worker has a backlog.
    pub(super) async fn explain(
        &self,
        id: &str,
        tenant: Option<Tenant>,
        caller: &Caller,
        suspensions: &[Arc<MailRule>],
        snapshots: &Snapshots,
    ) -> Result<ExplainResponse, Status> {
        let ShownJobs { message_id, statuses, more_jobs } = self.shown(id, tenant).await?;
        let reports = self.query_workers(&statuses).await;
        let reports = reports.map_err(|error| query_failed(&error))?;
        // Only an estimate behind a backlog needs the count of all waiting mail.
        let is_limited = |provider: &ProviderTraffic| {
            provider.waiting > 0 || provider.limit() != Limit::Unspecified
        };
        let snapshot = if reports.providers.values().any(is_limited) {
            snapshots.current().await.ok()
        } else {
            None
        };
        let backlogs = snapshot.as_deref().map(top::providers).unwrap_or_default();
        let mut jobs = Vec::new();
        let mut unpulled = UnpulledJobsCache::default();
        let backlog = (snapshot.as_deref(), &backlogs[..]);
        for status in &statuses {
            let explained = self
                .explain_one(status, caller, suspensions, &reports, backlog, &mut unpulled)
                .await;
            jobs.extend(explained.map_err(|error| query_failed(&error))?);
        }
        Ok(ExplainResponse { message_id, more_jobs: more_jobs as u32, jobs })
    }

    /// The first jobs of `id`, with their events.
    pub(super) async fn statuses(
        &self,
        id: &str,
        tenant: Option<Tenant>,
    ) -> Result<Vec<JobStatus>, Status> {
        Ok(self.shown(id, tenant).await?.statuses)
    }

    /// The jobs to explain: from Redis while it has them all, and otherwise from the log, if that answers.
    async fn shown(&self, id: &str, tenant: Option<Tenant>) -> Result<ShownJobs, Status> {
        let id = messages::message_id(id)?;
        let Some((tenant, found)) = self.find(id, tenant.clone()).await? else {
            return match self.shown_by_log(id, tenant).await? {
                Some(shown) => Ok(shown),
                None => Err(unknown_id(&self.history, id).await),
            };
        };
        let first = &found.jobs[..found.jobs.len().min(MAX_JOBS)];
        let (statuses, _) = messages::page(&self.history, &tenant, first).await?;
        if !self.logged.is_recent(&statuses, self.clock.now())
            && let Ok(Some(shown)) = self.shown_by_log(id, Some(tenant)).await
        {
            return Ok(shown);
        }
        let more_jobs = found.jobs.len() - statuses.len();
        Ok(ShownJobs { message_id: found.message.to_string(), statuses, more_jobs })
    }

    async fn shown_by_log(
        &self,
        id: MessageId,
        tenant: Option<Tenant>,
    ) -> Result<Option<ShownJobs>, Status> {
        let tenant = match tenant {
            Some(tenant) => Some(tenant),
            None => self.logged.owner(id).await?,
        };
        let Some(tenant) = tenant else {
            return Ok(None);
        };
        Ok(self.logged.page(&tenant, id, "").await?.map(|page| {
            let more_jobs = page.jobs.len().saturating_sub(MAX_JOBS);
            let statuses = page.jobs.into_iter().take(MAX_JOBS).collect();
            ShownJobs { message_id: page.message_id, statuses, more_jobs }
        }))
    }

    /// Finds a message and its tenant in the timelines. Waits if it may just have been accepted.
    async fn find(
        &self,
        id: MessageId,
        tenant: Option<Tenant>,
    ) -> Result<Option<(Tenant, MessageJobs)>, Status> {
        let until = Instant::now() + messages::remaining_lag(id, self.clock.now());
        let all = || {
            let known = self.tenants.list(None).into_iter();
            known.filter_map(|tenant| tenant.name.parse().ok()).collect()
        };
        let tenants: Vec<Tenant> = tenant.map_or_else(all, |tenant| vec![tenant]);
        loop {
            for tenant in &tenants {
                let found = look_up(&self.history, &self.tenants.directory, tenant, id).await?;
                if let Some(found) = found {
                    return Ok(Some((tenant.clone(), found)));
                }
            }
            if Instant::now() >= until {
                return Ok(None);
            }
            tokio::time::sleep(messages::POLL_INTERVAL).await;
        }
    }

    async fn query_workers(&self, statuses: &[JobStatus]) -> Result<WorkerReports, QueueError> {
        let domain = |status: &JobStatus| {
            let (_, domain) = status.recipient.rsplit_once('@')?;
            Some(domain.to_owned())
        };
        let question = WorkerQuestion {
            traffic: false,
            domains: statuses.iter().filter_map(domain).collect(),
            job_ids: statuses.iter().map(|status| status.job_id.clone()).collect(),
            ..WorkerQuestion::default()
        };
        ask(&self.queue, &question).await
    }

    async fn explain_one(
        &self,
        status: &JobStatus,
        caller: &Caller,
        suspensions: &[Arc<MailRule>],
        reports: &WorkerReports,
        (snapshot, backlogs): (Option<&Snapshot>, &[TopRow]),
        unpulled: &mut UnpulledJobsCache,
    ) -> Result<Option<Explanation>, QueueError> {
        let last = messages::deciding_event(&status.events).cloned();
        let last = last.and_then(|event: WireEvent| api::event_from_wire(event).ok());
        let (Some(last), Ok(job)) = (last, status.job_id.parse::<JobId>()) else {
            return Ok(None);
        };
        let provider = provider(&last, reports);
        let mail = Selectable::of_event(&last, provider.as_ref());
        // Suspensions are sorted by their end, and the job waits for the last one.
        let suspension = suspensions.iter().rfind(|rule| rule.selects(&mail));
        let held = reports.jobs.iter().find(|held| held.job_id == status.job_id);
        let job = JobRef {
            id: job,
            tenant: &last.tenant,
            class: last.class,
            to: last.recipient.domain(),
        };
        let should_be_queued = held.is_none() && !last.kind.is_terminal();
        let pending = if should_be_queued { self.publisher.find_waiting(job).await? } else { None };
        // Without workers, the response does not depend on it.
        let is_missing = should_be_queued
            && pending.is_none()
            && reports.workers > 0
            && !unpulled.contains(&self.queue, job).await?;
        let job =
            pending.as_ref().and_then(|pending| api::decode_job(pending.payload.clone()).ok());
        let held_until = held.and_then(|held| held.expires_at.as_ref());
        let expires_at = held_until.and_then(api::timestamp_from_wire);
        let name = provider.as_ref().map(Provider::as_str);
        let traffic = name.and_then(|name| reports.providers.get(name));
        let traffic = traffic.map(|traffic| with_pool_limit(held, traffic.clone()));
        let case = JobFacts {
            status,
            last: &last,
            suspension: suspension.map(Arc::clone),
            held,
            is_missing,
            may_leave_early: pending
                .as_ref()
                .is_some_and(|pending| !pending.waitlist.cause.is_timed()),
            due_at: pending.map(|pending| pending.waitlist.until),
            postponed_for: job.as_ref().and_then(|job| job.postponed_for),
            expires_at: expires_at.or(job.map(|job| job.expires_at)),
            provider: traffic.as_ref(),
            backlog: backlogs.iter().find(|row| Some(row.name.as_str()) == name),
            has_workers: reports.workers + reports.silent > 0,
            has_silent_workers: reports.silent > 0,
            is_tenant: *caller != Caller::Admin,
            now: self.clock.now(),
        };
        let mut explanation = case.explain(&self.classifier);
        if explanation.cause() == Cause::Turn
            && case.postponed_for.is_none()
            && let Some(provider) = case.provider.filter(|provider| is_warming_up(provider))
        {
            // The pace of the last seconds says nothing under a daily cap.
            explanation.expected_at = None;
            if let Some(forecast) = snapshot.and_then(|all| Forecast::of(&last, provider, all)) {
                let sentence = forecast.sentence(case.expires_at, case.now);
                explanation.waits_for += &format!(" {sentence}");
            }
        }
        Ok(Some(explanation))
    }
}

fn is_warming_up(provider: &ProviderTraffic) -> bool {
    provider.limit() == Limit::WarmUp
}

/// The recipient's provider, according to the workers or else to the last attempt.
fn provider(last: &Event, reports: &WorkerReports) -> Option<Provider> {
    let domain = last.recipient.domain().as_str();
    let mut known = reports.traffic.iter().filter(|row| row.domain == domain);
    let known = known.find(|row| !row.provider.is_empty());
    known
        .map(|row| Provider::new(&row.provider))
        .or_else(|| last.hop.as_ref().map(|hop| hop.provider.clone()))
}

fn query_failed(error: &QueueError) -> Status {
    unavailable_with_advice(error, "so the reason for the wait is unknown; check the nats-servers")
}

/// The provider's `traffic` with the limit of the job's own pool, if a worker has named one.
fn with_pool_limit(held: Option<&HeldJob>, mut traffic: ProviderTraffic) -> ProviderTraffic {
    if let Some(held) = held.filter(|held| held.limit() != Limit::Unspecified) {
        traffic.limit = held.limit;
        traffic.detail = held.detail.clone();
    }
    traffic
}
