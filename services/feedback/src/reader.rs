//! The consumer of stored reports: it records the resulting events.
//!
//! Invariant: a report is removed only after its event is stored. A report that repeats another one adds no event
//! ([`repeats`]).

pub(crate) mod failures;
mod recipient;
pub(crate) mod repeats;
pub(crate) mod reporters;
mod trace;

use std::sync::Arc;
use std::time::Duration;

use api::internal;
use api::v1;
use futures_util::{FutureExt as _, StreamExt as _};
use message_log::{MessageLog, State};
use model::{Clock, EventKind, JobId, MessageId, RecipientKey, Tenant, Timestamp};
use prost::Message as _;
use queue::{EventRecorder, PulledReport, QueueError, Reports};
use redis_state::{History, RedisStateError};
use routing::Records;
use runtime::Tasks;
use signing::Claim;
use telemetry::Traces;
use tokens::Token;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use self::failures::FailureNotes;
use self::recipient::address_in;
use self::repeats::{Occurrence, RepeatFilter};
use self::reporters::Reporters;
use crate::judge::{Finding, ReportAction, ReportEvaluator};
use crate::metrics::FeedbackMetrics;
use crate::tenants::Tenants;

/// The number of reports processed concurrently. They mostly wait for their events to be stored.
const CONCURRENCY: usize = 64;
/// The maximum attempts per report, so that one that crashes the process cannot do so forever.
const MAX_ATTEMPTS: u64 = 20;
/// The pause after a queue error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A report can arrive before its message's delivery is recorded. Wait for that record until the
/// report is this old.
const MAX_HISTORY_LAG: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a report, an open or a click waits for the message log.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Turns stored reports into events.
pub(crate) struct Reader {
    pub(crate) reports: Reports,
    pub(crate) judge: ReportEvaluator,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) repeats: RepeatFilter,
    pub(crate) reporters: Reporters<Records>,
    pub(crate) metrics: FeedbackMetrics,
    pub(crate) history: History,
    pub(crate) log: Option<MessageLog>,
    pub(crate) events: EventRecorder,
    pub(crate) failures: FailureNotes,
    pub(crate) traces: Traces,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Reader {
    /// Reads reports until shutdown. Any number of processes may do so.
    pub(crate) async fn run(self: Arc<Self>, tasks: Tasks) -> anyhow::Result<()> {
        let shutdown = tasks.shutdown().clone();
        while !shutdown.is_requested() {
            if let Err(error) = self.pull(&tasks).await {
                tracing::warn!(%error, "reports cannot be read, trying again");
                tokio::select! {
                    () = sleep(RETRY_DELAY) => {}
                    () = shutdown.requested() => {}
                }
            }
        }
        Ok(())
    }

    /// Pulls reports until shutdown, then returns those that were not started.
    async fn pull(self: &Arc<Self>, tasks: &Tasks) -> Result<(), QueueError> {
        let permits = Arc::new(Semaphore::new(CONCURRENCY));
        let shutdown = tasks.shutdown().clone();
        let pulled = Box::pin(self.reports.pull().await?);
        let mut pulled = pulled.take_until(Box::pin(async move { shutdown.requested().await }));
        while let Some(report) = pulled.next().await {
            let report = report?;
            let permit = Arc::clone(&permits).acquire_owned().await;
            let reader = Arc::clone(self);
            tasks.spawn("read report", async move {
                reader.read(report).await;
                drop(permit);
            });
        }
        let mut unread = pulled.into_inner();
        while let Some(Some(Ok(report))) = unread.next().now_or_never() {
            report.give_back().await?;
        }
        Ok(())
    }

    /// Processes one report from the queue, and records its event.
    async fn read(&self, report: PulledReport) {
        let done = match self.apply_report(&report).await {
            Ok(()) => report.settle().await,
            Err(error) => Err(error),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "report not settled, it will be redelivered");
        }
    }

    async fn apply_report(&self, pulled: &PulledReport) -> Result<(), QueueError> {
        let report = match internal::Report::decode(pulled.payload()) {
            Ok(report) => report,
            Err(error) => {
                tracing::error!(%error, "stored report is not readable, skipping it");
                return Ok(());
            }
        };
        let conclusion = match pulled.deliveries() {
            ..=MAX_ATTEMPTS => self.judge.judge(&report),
            _ => ReportAction::Unread("every attempt to read it failed"),
        };
        match conclusion {
            ReportAction::Event(found) => match self.tenants.of(&found.token) {
                Ok(tenant) => self.record(tenant, *found, report).await,
                Err(why) => self.store_unread(report, why).await,
            },
            ReportAction::Nothing(why) => {
                tracing::debug!(report = report.id, why, "report causes no event");
                self.metrics.nothing();
                Ok(())
            }
            ReportAction::Unread(why) => self.store_unread(report, why).await,
        }
    }

    /// Records the failure for bounce mail, and then the event. Both are durable once this returns.
    async fn record(
        &self,
        tenant: Tenant,
        found: Finding,
        report: internal::Report,
    ) -> Result<(), QueueError> {
        let received_at = report.received_at.as_ref();
        let received_at = received_at.and_then(api::timestamp_from_wire);
        let received_at = received_at.unwrap_or_default();
        let novelty = self.repeats.claim(&found, &report.id, received_at).await;
        if novelty == Occurrence::Repeat {
            self.metrics.repeated();
            return Ok(());
        }
        let known = self.look_up(&tenant, found.token.job(), received_at).await;
        let kind = found.kind;
        let token = found.token;
        let mut event = event(&tenant, known, found, &report);
        if kind == EventKind::Complained {
            self.add_reporter(&mut event, &report, token).await;
        }
        tracing::debug!(event = event.id, report = event.report_id, "report read");
        self.failures.note(&event, &report.content).await?;
        let stored = self.events.record(event.encode_to_vec()).await?;
        stored.await.map_err(|_| QueueError::NotKnown)?;
        // Count only now, because a report whose event was not stored is read again.
        match novelty {
            Occurrence::First => self.metrics.event(&tenant, kind),
            Occurrence::Update | Occurrence::Repeat => self.metrics.repeated(),
        }
        trace::record(&self.traces, &event, self.clock.now());
        Ok(())
    }

    /// Adds the reporter to a complaint event, and whether the report is authenticated.
    async fn add_reporter(&self, event: &mut v1::Event, report: &internal::Report, token: Token) {
        let Some(mut claim) = Claim::of(&report.content) else {
            return;
        };
        let body = report.content.get(claim.body_offset..).unwrap_or_default();
        claim.signatures.retain(|it| self.judge.is_about(report, &it.signed_message(body), token));
        let provider = event.hop.as_ref().map_or("", |hop| &hop.provider);
        event.is_authenticated = self.reporters.authenticate(report, &claim, provider).await;
        // The guard's warnings name the reporter, and an erasure does not reach them.
        if RecipientKey::of(&claim.author) != token.recipient() {
            event.reporter = claim.author.to_string();
        }
    }

    /// An earlier event of the job, for the fields that the token lacks: address, subject, campaign,
    /// list and source. Suppression works without it. Waits up to [`MAX_HISTORY_LAG`] for the delivery
    /// event.
    async fn look_up(
        &self,
        tenant: &Tenant,
        job: JobId,
        received_at: Timestamp,
    ) -> Option<v1::Event> {
        loop {
            let known = earlier_event(&self.history, tenant, job).await;
            let known = known.unwrap_or_else(|error| {
                tracing::debug!(%error, %job, "timeline not read");
                None
            });
            let waited = self.clock.now().duration_since(received_at);
            if known.as_ref().is_some_and(is_delivery) {
                return known;
            }
            if waited.unsigned_abs() >= MAX_HISTORY_LAG {
                return best_known_event(
                    known,
                    &logged_events(self.log.as_ref(), tenant, job).await,
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    async fn store_unread(
        &self,
        report: internal::Report,
        why: &'static str,
    ) -> Result<(), QueueError> {
        let id = report.id.clone();
        let client = report.client.parse().ok();
        // A message to several addressees makes several reports, but is kept once.
        let mail = MessageId::derived(&[&report.content]).to_string();
        let kept = internal::Report { unread_reason: why.to_owned(), ..report };
        let kept = kept.encode_to_vec().into();
        self.reports.keep_unread(&mail, client, kept).await?;
        tracing::info!(report = id, why, "report kept unread, for an operator to review");
        self.metrics.unread();
        Ok(())
    }
}

/// The event of the job's delivery, or else its first event.
pub(crate) async fn earlier_event(
    history: &History,
    tenant: &Tenant,
    job: JobId,
) -> Result<Option<v1::Event>, RedisStateError> {
    // The worker writes the completion record at once. Its event moves to the timeline later, so that is read last.
    let completion = history.done(job).await?;
    let timeline = history.job(tenant, job).await?;
    let timeline = timeline.into_iter().flat_map(|timeline| timeline.events);
    let events = timeline.chain(completion.filter(|event| !event.is_empty()));
    let events = events.filter_map(|event| v1::Event::decode(event).ok());
    Ok(events.min_by_key(|event| !is_delivery(event)))
}

/// The events of a job in the message log, with its acceptance first. Empty if the log does not respond in time.
pub(crate) async fn logged_events(
    log: Option<&MessageLog>,
    tenant: &Tenant,
    job: JobId,
) -> Vec<v1::Event> {
    let logged = async {
        let row = log?.job(tenant, job).await.ok()??;
        let rests = log?.events(tenant, std::slice::from_ref(&row)).await;
        let rests = rests.ok()?.remove(&job);
        let whole = |rest| api::logged_event(tenant, job, &row.details, rest);
        let mut events = vec![whole(None)];
        events.extend(rests.iter().flatten().map(|rest| whole(Some(rest))));
        // An erasure blanks the events and keeps the state. A complaint must still count against its mail.
        events.extend((row.outcome.state >= State::Delivered).then(|| v1::Event {
            kind: v1::EventKind::Delivered.into(),
            occurred_at: Some(api::timestamp_to_wire(row.outcome.state_at)),
            hop: Some(v1::Hop {
                provider: row.outcome.provider.clone(),
                source: row.outcome.source.clone(),
                ..v1::Hop::default()
            }),
            ..whole(None)
        }));
        Some(events)
    };
    timeout(LOG_TIMEOUT, logged).await.ok().flatten().unwrap_or_default()
}

/// The job's delivery if it is among the `logged` events, or else the event that is `known`, or else its acceptance.
pub(crate) fn best_known_event(
    known: Option<v1::Event>,
    logged: &[v1::Event],
) -> Option<v1::Event> {
    let delivery = logged.iter().find(|event| is_delivery(event));
    delivery.cloned().or(known).or_else(|| logged.first().cloned())
}

pub(crate) fn is_delivery(event: &v1::Event) -> bool {
    event.kind() == v1::EventKind::Delivered
}

/// Builds the event for a finding. `known` is an earlier event of the same job.
fn event(
    tenant: &Tenant,
    known: Option<v1::Event>,
    found: Finding,
    report: &internal::Report,
) -> v1::Event {
    let job = found.token.job();
    let unknown = || v1::Event {
        tenant: tenant.to_string(),
        job_id: job.to_string(),
        recipient: found
            .recipient
            .or_else(|| address_in(&report.content, found.token.recipient()))
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        ..v1::Event::default()
    };
    let bounce_class = found.bounce_class.map(api::bounce_class_to_wire);
    // The link names the list even after the job's history has expired.
    let remembered = || known.as_ref().map(|known| known.list.clone());
    let list = found.list.or_else(remembered).unwrap_or_default();
    let delivery = known.as_ref().filter(|known| is_delivery(known));
    v1::Event {
        // One for each kind and job, however many reports there are.
        id: format!("{job}:0:{}", found.kind.as_str()),
        kind: api::kind_to_wire(found.kind).into(),
        occurred_at: report.received_at,
        attempt: 0,
        next_attempt_at: None,
        reply: found.reply.as_ref().map(api::reply_to_wire),
        bounce_class: bounce_class.unwrap_or_default().into(),
        detail: found.detail,
        hop: delivery.and_then(|delivery| delivery.hop.clone()),
        delivered_at: delivery.and_then(|delivery| delivery.occurred_at),
        at_submission: false,
        suspended_by: String::new(),
        is_dead_address: found.is_dead_address,
        recipient_key: found.token.recipient().to_bytes().to_vec().into(),
        report_id: report.id.clone(),
        reporter: String::new(),
        is_authenticated: false,
        list,
        ..known.unwrap_or_else(unknown)
    }
}
