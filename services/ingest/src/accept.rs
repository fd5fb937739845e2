//! Turns one request into jobs, and stores them in the queue.

pub(crate) mod agent;
pub(crate) mod alignment;
mod bounds;
pub(crate) mod copy_memory;
pub(crate) mod draft;
mod failures;
pub(crate) mod idempotency;
pub(crate) mod kept_content;
pub(crate) mod lane_chooser;
pub(crate) mod large_bodies;
pub(crate) mod links;
pub(crate) mod origin;
mod pool;
mod published;
pub(crate) mod quotas;
pub(crate) mod readiness;
pub(crate) mod recipients;
mod screening;
mod summary;
mod suppressed;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use access::memory::Memory;
use access::refusal::{Reason, Refusal};
use api::v1::{SubmitRequest, SubmitResponse, SubmittedRecipient};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use model::{
    Address, Body, Clock, Event, EventKind, Job, KeyName, Packing, Sabotage, Tenant, Timestamp,
};
use prost::Message as _;
use queue::{Batching, Blobs, EventRecorder, Failures, Publisher, QueueError, Stage};
use redis_state::{Claim, History};
use suppression::Suppressions;
use telemetry::{OpenSpan, SpanKind, Traces};

use self::alignment::Alignment;
use self::copy_memory::{Copies, CopyMemory, size};
use self::draft::{Draft, StoredContent};
use self::idempotency::{Idempotency, separate_key};
use self::kept_content::ContentKeeper;
use self::lane_chooser::LaneChooser;
use self::links::Links;
use self::origin::Origin;
use self::published::{Published, answers};
use self::quotas::QuotaMeter;
use self::readiness::Readiness;
use self::screening::Screened;
use crate::config::Config;
use crate::content::options::with_options;
use crate::metrics::Submission;

/// Larger content is stored once in the object store, and not in every job.
const INLINE_LIMIT: usize = 256 << 10;
/// A request of this many bytes or more is checked and built on a blocking thread, so that it does
/// not delay other calls.
const LARGE_REQUEST: usize = 64 << 10;
/// The maximum number of concurrent publishes for one message.
pub(crate) const MAX_IN_FLIGHT: usize = 64;
/// In a traced message, only the jobs of this many recipients are traced.
const TRACED_RECIPIENTS: usize = 10;
/// How long an answer waits for space in the event buffer. This is longer than a disk stall, and
/// shorter than the timeouts of clients, which would send an accepted message again.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Accepts messages; one for the whole service.
pub(crate) struct Acceptor {
    pub(crate) config: Arc<Config>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) publisher: Publisher,
    pub(crate) lanes: LaneChooser,
    pub(crate) blobs: Blobs,
    pub(crate) copy_memory: CopyMemory,
    pub(crate) events: EventRecorder,
    pub(crate) failures: Failures,
    /// `None` if there is no message log.
    pub(crate) contents: Option<ContentKeeper>,
    /// Whether the last wait for space in the event buffer timed out.
    pub(crate) events_are_stuck: AtomicBool,
    pub(crate) history: History,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) readiness: Readiness,
    pub(crate) alignment: Alignment,
    pub(crate) quotas: QuotaMeter,
    pub(crate) suppressions: Suppressions,
    pub(crate) traces: Traces,
    /// `None`: the installation has no address for tracked links.
    pub(crate) links: Option<Links>,
    pub(crate) directory: records::Directory<model::DirectoryRecord>,
}

impl Acceptor {
    /// Stores a message durably and returns its ids. After a refusal nothing is queued, unless the
    /// reason is [`Reason::QueueUnacknowledged`].
    pub(crate) async fn accept(
        &self,
        tenant: &Tenant,
        request: SubmitRequest,
        origin: Origin,
        key: Option<KeyName>,
        submission: &mut Submission,
    ) -> Result<SubmitResponse, Refusal> {
        self.readiness.check()?;
        let (mut draft, earlier) = self.check(tenant, request, &origin).await?;
        submission.set_class(draft.class);
        if earlier == EarlierCall::Accepted {
            return Ok(replay(&draft));
        }
        pool::check(&self.directory, &draft)?;
        let (warning, charge) = match &origin {
            Origin::Api => (self.check_domains(&draft)?, self.quotas.charge(&draft).await?),
            Origin::Smtp(_) => {
                (self.check_domains(&draft)?, self.quotas.charge_or_wait(&draft).await?)
            }
            Origin::BounceMail => (None, self.charge_bounce_mail(&draft).await?),
        };
        let submitted = draft.content.clone();
        draft.sends_bounce_mail = self.sends_bounce_mail(&draft, &origin);
        self.complete_summary(&mut draft, key);
        let untracked = self.track(&mut draft, &origin).await;
        let draft = Arc::new(draft);
        let screened = self.screen(&draft, earlier).await;
        let stored = match screened.needs_jobs() {
            true => self.store(&draft, &screened, earlier).await,
            false => answers(screened.with_jobs(Vec::new()), tenant),
        };
        self.quotas.refund_refused(charge, &stored).await;
        let recipients = stored?;
        if let Some(contents) = self.contents.as_ref().filter(|_| screened.needs_jobs()) {
            contents.keep(&draft, &submitted);
        }
        for event in screened.missing_events(&draft) {
            self.record(&event).await;
        }
        self.store_suppressed_failures(&draft, &origin, &screened).await;
        self.complete_key(&draft, &recipients).await;
        let message_id = draft.id.to_string();
        let warnings = warning.into_iter().chain(untracked);
        Ok(SubmitResponse {
            message_id,
            recipients: draft.requested.answers(recipients),
            replayed: false,
            warnings: warnings.chain(draft.warnings.clone()).collect(),
        })
    }

    /// Refuses a message from a domain that its tenant may not use. Returns a warning if receivers
    /// may refuse the message.
    fn check_domains(&self, draft: &Draft) -> Result<Option<String>, Refusal> {
        let (alignment, tenant) = (&self.alignment, &draft.tenant);
        let warning = alignment.check(tenant, &draft.author)?;
        if let Some(sender) = &draft.sender {
            alignment.check_sender(tenant, sender.domain())?;
        }
        Ok(warning)
    }

    /// Checks the request, and looks for an earlier call with its idempotency key.
    async fn check(
        &self,
        tenant: &Tenant,
        request: SubmitRequest,
        origin: &Origin,
    ) -> Result<(Draft, EarlierCall), Refusal> {
        let now = self.clock.now();
        let today = model::day_number(now);
        let request = match origin {
            Origin::Api => self.compute(tenant, request, with_options).await?,
            // An SMTP session has read the options already.
            Origin::Smtp(_) | Origin::BounceMail => request,
        };
        let request = separate_key(request, self.directory.removal(tenant));
        let (draft, repeated) = self.draft(tenant, request, now, today, origin).await?;
        let (Some(repeated), Some(key)) = (repeated, &draft.idempotency) else {
            return Ok((draft, EarlierCall::None));
        };
        match self.claim_key(tenant, key).await? {
            (earlier, day) if day == today => Ok((draft, earlier)),
            // The ids derive from the day of the key's first use, and the content can contain the
            // message id. So the draft must be built again.
            (earlier, day) => {
                let (draft, _) = self.draft(tenant, repeated, now, day, origin).await?;
                Ok((draft, earlier))
            }
        }
    }

    /// Checks a request and builds its content. Also returns the request if it has an idempotency
    /// key.
    async fn draft(
        &self,
        tenant: &Tenant,
        request: SubmitRequest,
        now: Timestamp,
        day: u32,
        origin: &Origin,
    ) -> Result<(Draft, Option<SubmitRequest>), Refusal> {
        let (own, config, origin) = (tenant.clone(), Arc::clone(&self.config), origin.clone());
        let check = move |request: SubmitRequest| {
            let keyed = (!request.idempotency_key.is_empty()).then(|| request.clone());
            let draft = Draft::check(request, &own, &config, now, day, &origin)?;
            Ok((draft, keyed))
        };
        self.compute(tenant, request, check).await
    }

    /// Runs `work` on `request`: at once if it is small, and otherwise on a blocking thread.
    async fn compute<T: Send + 'static>(
        &self,
        tenant: &Tenant,
        request: SubmitRequest,
        work: impl FnOnce(SubmitRequest) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        match request.encoded_len() >= LARGE_REQUEST {
            true => self.memory.compute(tenant, move || work(request)).await?,
            false => work(request),
        }
    }

    /// Claims the idempotency key. Returns the state of any earlier call, and the day of the key's
    /// first use.
    ///
    /// If Redis does not answer, the request proceeds. Its ids derive from the key, so a
    /// worker that has just sent the first message recognises the duplicate. This is not guaranteed.
    async fn claim_key(
        &self,
        tenant: &Tenant,
        key: &Idempotency,
    ) -> Result<(EarlierCall, u32), Refusal> {
        match self.history.claim(tenant, &key.text, &key.used).await {
            Ok(Claim::Done(day)) => Ok((EarlierCall::Accepted, day)),
            Ok(Claim::Fresh) => Ok((EarlierCall::None, key.used.day)),
            Ok(Claim::Unfinished(day)) => Ok((EarlierCall::Unknown, day)),
            Ok(Claim::Conflict) => Err(Refusal::new(
                Reason::IdempotencyKeyReused,
                "idempotency_key: was used for another request within 24 hours; repeat the first request unchanged, or use a new \
                 key for another message",
            )),
            Err(error) => {
                tracing::debug!(%error, "idempotency key lookup failed, a repeated call may be sent twice");
                Ok((EarlierCall::Unknown, key.used.day))
            }
        }
    }

    /// Packs small content for the jobs to carry. Writes large content to the object store.
    async fn store_content(&self, draft: &Draft) -> Result<StoredContent, Refusal> {
        if draft.content.len() <= INLINE_LIMIT {
            let (bytes, packing) = Packing::pack(&draft.content);
            let body = Body::Inline(bytes);
            return Ok(StoredContent { body, packing });
        }
        Ok(StoredContent {
            body: Box::pin(self.store_large_body(draft)).await?,
            packing: Packing::Plain,
        })
    }

    /// Stores the content and a job for each recipient that needs one. Fails if every job fails.
    async fn store(
        &self,
        draft: &Arc<Draft>,
        screened: &Screened,
        earlier: EarlierCall,
    ) -> Result<Vec<SubmittedRecipient>, Refusal> {
        let content = self.store_content(draft).await?;
        self.publish(draft, screened, &content, earlier).await
    }

    /// Publishes a job for each recipient that needs one. Fails if every job fails.
    async fn publish(
        &self,
        draft: &Arc<Draft>,
        screened: &Screened,
        content: &StoredContent,
        earlier: EarlierCall,
    ) -> Result<Vec<SubmittedRecipient>, Refusal> {
        let copies = self.copy_memory.for_message();
        let storing = self.traces.part("store", SpanKind::Producer);
        storing.iter().for_each(|span| span.set("messaging.system", "nats"));
        let jobs = self.jobs(draft, screened.to_queue(), content).await?;
        let published: Vec<Published> = stream::iter(traced(jobs, storing.as_ref()))
            .map(|job| async {
                let stored = self.publish_job(draft, &job, earlier, &copies).await;
                Published { recipient: job.recipient, job: job.id, suppressed: None, stored }
            })
            .buffered(MAX_IN_FLIGHT)
            .collect()
            .await;
        self.record_jobs_of_body(draft, &content.body, &published).await;
        answers(screened.with_jobs(published), &draft.tenant)
    }

    /// Builds a job for each of the `recipients`.
    ///
    /// Jobs with inline content are built lazily, to save memory. Jobs of a large message are built
    /// in advance on a blocking thread, because each needs a checksum of the whole content.
    async fn jobs<'a>(
        &self,
        draft: &'a Arc<Draft>,
        recipients: Vec<Address>,
        content: &'a StoredContent,
    ) -> Result<Box<dyn Iterator<Item = Job> + Send + 'a>, Refusal> {
        if matches!(content.body, Body::Inline(_)) {
            let recipients = recipients.into_iter();
            return Ok(Box::new(recipients.map(|one| draft.job(&one, content))));
        }
        let (draft, content) = (Arc::clone(draft), content.clone());
        let tenant = draft.tenant.clone();
        let make = move || -> Vec<Job> {
            let recipients = recipients.iter();
            recipients.map(|one| draft.job(one, &content)).collect()
        };
        let jobs = self.memory.compute(&tenant, make).await?;
        Ok(Box::new(jobs.into_iter()))
    }

    async fn publish_job(
        &self,
        draft: &Draft,
        job: &Job,
        earlier: EarlierCall,
        copies: &Copies<'_>,
    ) -> Result<(), QueueError> {
        match job.send_at {
            Some(at) => self.schedule(job, at, earlier, copies).await?,
            None => self.make_ready(job, earlier, copies).await?,
        }
        let accepted = Event {
            next_attempt_at: job.send_at,
            message: Some(Arc::clone(&draft.summary)),
            ..Event::of(job, EventKind::Accepted, 0, job.accepted_at)
        };
        // The job is durable even if its event is lost.
        self.record(&accepted).await;
        Ok(())
    }

    /// Stores a job that is to be sent at the time `at`.
    async fn schedule(
        &self,
        job: &Job,
        at: Timestamp,
        earlier: EarlierCall,
        copies: &Copies<'_>,
    ) -> Result<(), QueueError> {
        let (publisher, to) = (&self.publisher, job.destination());
        let lane = self.lanes.regular_lane(job);
        let stream = lane.stream(job.class, Stage::Deferred);
        let _permit = copies.acquire(size(job), stream).await;
        let payload = api::encode_job(job).into();
        let batching = match earlier {
            EarlierCall::Unknown => Batching::Single,
            EarlierCall::None | EarlierCall::Accepted => Batching::Allowed,
        };
        let storing = publisher.schedule(job.class, to, job.id, at, payload, batching);
        let stored = Box::pin(storing).await;
        stored.map_err(QueueError::for_scheduled_job)
    }

    /// Passes an event to the recorder, and waits if its buffer is full. After a timeout, events
    /// are dropped without waiting until the buffer has space again.
    async fn record(&self, event: &Event) {
        let timeout = match self.events_are_stuck.load(Ordering::Relaxed) {
            true => Duration::ZERO,
            false => EVENT_TIMEOUT,
        };
        let recording = self.events.record(api::encode_event(event));
        let recorded = tokio::time::timeout(timeout, recording).await;
        let is_stuck = recorded.is_err();
        self.events_are_stuck.store(is_stuck, Ordering::Relaxed);
        let problem = match recorded {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out, the event buffer is full".to_owned(),
        };
        tracing::warn!(job = %event.job_id, problem, "event of an accepted job not recorded, the job is still sent");
    }

    /// Publishes the job to its lane, or to an overflow lane if that is full.
    async fn make_ready(
        &self,
        job: &Job,
        earlier: EarlierCall,
        copies: &Copies<'_>,
    ) -> Result<(), QueueError> {
        let lane = match earlier {
            EarlierCall::Unknown => self.lanes.regular_lane(job),
            EarlierCall::None | EarlierCall::Accepted => self.lanes.choose(job),
        };
        let _permit = copies.acquire(size(job), lane.stream(job.class, Stage::Ready)).await;
        if Sabotage::AnswerBeforeStored.is_on() {
            self.make_ready_detached(job);
            return Ok(());
        }
        let (class, to) = (job.class, job.destination());
        let (publisher, payload) = (&self.publisher, Bytes::from(api::encode_job(job)));
        let ready = |lane| publisher.ready(lane, class, to, job.id, payload.clone());
        // An earlier call may have put the job into an overflow lane, so this can create a
        // duplicate. Workers check the completion record before they send a repeated job or one
        // from an overflow lane.
        let stored = match earlier {
            EarlierCall::Unknown => {
                let again = publisher.ready_again(lane, class, to, job.id, payload.clone());
                again.await
            }
            EarlierCall::None | EarlierCall::Accepted => ready(lane).await,
        };
        match stored {
            Err(QueueError::Full(_)) if !lane.is_overflow() => {
                Box::pin(ready(self.lanes.overflow(job))).await
            }
            stored => stored,
        }
    }

    /// Sabotage: publishes the job in the background and ignores the result.
    #[allow(clippy::disallowed_methods, reason = "sabotage: a detached task")]
    fn make_ready_detached(&self, job: &Job) {
        let (publisher, lane) = (self.publisher.clone(), self.lanes.choose(job).clone());
        let (class, to, id) = (job.class, job.destination().clone(), job.id);
        let payload = api::encode_job(job).into();
        tokio::spawn(async move { publisher.ready(&lane, class, &to, id, payload).await });
    }

    /// Marks the idempotency key as complete, if every job was stored.
    async fn complete_key(&self, draft: &Draft, recipients: &[SubmittedRecipient]) {
        let Some(key) = &draft.idempotency else {
            return;
        };
        // A repeated call must still store the refused jobs. Even a suppression may end.
        if recipients.iter().any(|recipient| recipient.error.is_some()) {
            return;
        }
        let completed = self.history.complete(&draft.tenant, &key.text, &key.used).await;
        if let Err(error) = completed {
            tracing::debug!(%error, "idempotency key not completed");
        }
    }
}

/// Rebuilds the answer of the first call, which stored every job. All its ids derive from the
/// idempotency key.
fn replay(draft: &Draft) -> SubmitResponse {
    let recipients = draft.recipients.iter().map(|recipient| SubmittedRecipient {
        recipient: recipient.to_string(),
        job_id: draft.job_id(recipient).to_string(),
        error: None,
    });
    SubmitResponse {
        message_id: draft.id.to_string(),
        recipients: draft.requested.answers(recipients.collect()),
        replayed: true,
        warnings: draft.warnings.clone(),
    }
}

/// Adds the message's trace context, if any, to the first [`TRACED_RECIPIENTS`] jobs.
fn traced(
    jobs: impl Iterator<Item = Job>,
    storing: Option<&OpenSpan>,
) -> impl Iterator<Item = Job> {
    let traceparent = storing.map(OpenSpan::traceparent).unwrap_or_default();
    jobs.enumerate().map(move |(index, job)| match index {
        0..TRACED_RECIPIENTS if !traceparent.is_empty() => {
            Job { traceparent: traceparent.clone(), ..job }
        }
        _ => job,
    })
}

/// The state of an earlier call with the same idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierCall {
    /// There was none.
    None,
    /// There may have been one, which may have stored some of the jobs.
    Unknown,
    /// It stored all of them.
    Accepted,
}
