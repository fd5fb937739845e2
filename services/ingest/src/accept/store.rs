//! Stores the content and the jobs of a message in the queue.

mod body;
pub(crate) mod copy_memory;
pub(super) mod published;

use access::refusal::Refusal;
use api::v1::SubmittedRecipient;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use model::{Address, Job, Sabotage, Timestamp};
use queue::{Batching, QueueError, Recipients, Stage, WaitReason};
use telemetry::{OpenSpan, SpanKind};

use self::body::numbered;
use self::copy_memory::{Copies, size};
use self::published::{PublishedJob, answers};
use super::draft::{Draft, StoredContent};
use super::screening::ScreenedRecipients;
use super::{Acceptor, EarlierCall, MAX_IN_FLIGHT};

/// In a traced message, only the jobs of this many recipients are traced.
const TRACED_RECIPIENTS: u32 = 10;

impl Acceptor {
    /// Stores the content and a job for each recipient that needs one. Fails if every job fails.
    pub(super) async fn store(
        &self,
        draft: &Draft,
        screened: &ScreenedRecipients,
        earlier: EarlierCall,
    ) -> Result<Vec<SubmittedRecipient>, Refusal> {
        let content = self.store_content(draft, screened.job_count()).await?;
        self.publish(draft, screened, &content, earlier).await
    }

    /// Publishes a job for each recipient that needs one. Fails if every job fails.
    async fn publish(
        &self,
        draft: &Draft,
        screened: &ScreenedRecipients,
        content: &StoredContent,
        earlier: EarlierCall,
    ) -> Result<Vec<SubmittedRecipient>, Refusal> {
        let copies = &self.copy_memory.for_message();
        let storing = self.traces.part("publish", SpanKind::Producer);
        if let Some(span) = &storing {
            span.set("messaging.system", "nats");
            span.set("messaging.operation.name", "publish");
            span.set("messaging.operation.type", "send");
            span.set("messaging.message.conversation_id", draft.id.to_string());
            span.set("messaging.batch.message_count", screened.job_count() as i64);
        }
        let traceparent = &storing.as_ref().map(OpenSpan::traceparent).unwrap_or_default();
        let recipients = Recipients::of(screened.job_count());
        let publish_to = move |(position, recipient): (u32, Address)| async move {
            // Each job is built when it is published, to save memory.
            let mut job = numbered(draft.job(&recipient, content), position);
            if position < TRACED_RECIPIENTS {
                job.traceparent = traceparent.clone();
            }
            let stored = self.publish_job(&job, recipients, earlier, copies).await;
            (position, PublishedJob { recipient, job: job.id, suppressed: None, stored })
        };
        let publishing = stream::iter(by_domain(screened.to_queue())).map(publish_to);
        let mut published: Vec<_> = publishing.buffered(MAX_IN_FLIGHT).collect().await;
        published.sort_unstable_by_key(|(position, _)| *position);
        let published = published.into_iter().map(|(_, one)| one).collect();
        let stored = answers(screened.with_jobs(published), &draft.tenant);
        if let (Some(span), Err(refusal)) = (&storing, &stored) {
            span.fail(refusal.reason().name());
        }
        stored
    }

    async fn publish_job(
        &self,
        job: &Job,
        recipients: Recipients,
        earlier: EarlierCall,
        copies: &Copies<'_>,
    ) -> Result<(), QueueError> {
        self.readiness.count(&job.tenant, size(job));
        match job.send_at {
            Some(at) => self.schedule(job, at, earlier, copies).await?,
            None => self.submit_job(job, recipients, earlier, copies).await?,
        }
        // The job is durable even if its event is lost.
        self.record(job.id, api::encode_accepted(job)).await;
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
        let _permit = copies.acquire(size(job), self.stream_of(job, Stage::Waiting)).await;
        let payload = api::encode_job(job).into();
        let batching = match earlier {
            EarlierCall::Unknown => Batching::Single,
            EarlierCall::None | EarlierCall::Accepted => Batching::Allowed,
        };
        let storing = self.publisher.wait(job.into(), WaitReason::Time, at, payload, batching);
        let stored = Box::pin(storing).await;
        stored.map_err(QueueError::for_scheduled_job)
    }

    /// Stores a job that is due now. The queue puts it in the ready stream, or on a waitlist.
    async fn submit_job(
        &self,
        job: &Job,
        recipients: Recipients,
        earlier: EarlierCall,
        copies: &Copies<'_>,
    ) -> Result<(), QueueError> {
        let weight = copies.weight(job.class, size(job));
        let _permit = copies.acquire(weight, self.stream_of(job, Stage::Ready)).await;
        if Sabotage::AnswerBeforeStored.is_on() {
            self.make_ready_detached(job.clone());
            return Ok(());
        }
        let publisher = &self.publisher;
        let payload = Bytes::from(api::encode_job(job));
        // Only the ready stream deduplicates a job without Redis. If an earlier call has made it wait, this creates a
        // duplicate, and workers check the completion record before they send either.
        match earlier {
            EarlierCall::Unknown => publisher.ready_again(job.into(), payload).await,
            EarlierCall::None | EarlierCall::Accepted => {
                publisher.submit(job.into(), recipients, job.expires_at, payload).await
            }
        }
    }

    fn stream_of(&self, job: &Job, stage: Stage) -> String {
        self.publisher.lanes().lane(job.destination(), job.id).stream(job.class, stage)
    }

    /// Fault injection for tests: publishes the job in the background and ignores the result.
    #[allow(clippy::disallowed_methods, reason = "sabotage: a detached task")]
    fn make_ready_detached(&self, job: Job) {
        let publisher = self.publisher.clone();
        tokio::spawn(
            async move { publisher.ready((&job).into(), api::encode_job(&job).into()).await },
        );
    }
}

/// The `recipients` with their positions, sorted by domain. Jobs for one domain share a NATS message if they are
/// published together (ADR 18).
fn by_domain(recipients: Vec<Address>) -> Vec<(u32, Address)> {
    let mut sorted: Vec<(u32, Address)> = (0..).zip(recipients).collect();
    sorted.sort_by(|(_, a), (_, b)| a.domain().as_str().cmp(b.domain().as_str()));
    sorted
}
