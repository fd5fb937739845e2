//! The entry point for every submitted message: by gRPC, by SMTP, or as bounce mail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use access::memory::Permit;
use access::refusal::{Reason, Refusal};
use api::v1::{SubmitRequest, SubmitResponse};
use model::{KeyName, Tenant};
use runtime::Tasks;
use telemetry::{OpenSpan, SpanContext, Traces};

use super::Acceptor;
use super::origin::Origin;
use super::recipients::default_recipients;
use crate::metrics::IngestMetrics;
use crate::problems::submissions::Submissions;

/// In a traced call, this many messages are traced too. Later ones are sampled individually, because a stream can be
/// endless.
const MESSAGES_IN_CALL_TRACE: usize = 10;

/// Accepts messages (RFC 6409) for all protocols, each in its own task.
///
/// A call's future is polled only while its client is connected and reading. Accepting must not depend on that, because
/// the future that stores one message may also store those of other clients.
#[derive(Clone)]
pub(crate) struct SubmissionAgent {
    pub(crate) acceptor: Arc<Acceptor>,
    pub(crate) metrics: Arc<IngestMetrics>,
    pub(crate) submissions: Arc<Submissions>,
    pub(crate) traces: Traces,
    /// The trace of the API call that submits the messages. `None` for other protocols.
    pub(crate) call: Option<Arc<CallTrace>>,
    /// The name of the client's API key, if it has one.
    pub(crate) key: Option<KeyName>,
    pub(crate) tasks: Tasks,
}

/// The tracing state of one API call.
pub(crate) struct CallTrace {
    span: Option<SpanContext>,
    messages: AtomicUsize,
}

impl CallTrace {
    pub(crate) fn new(span: Option<SpanContext>) -> Self {
        Self { span, messages: AtomicUsize::new(0) }
    }
}

impl SubmissionAgent {
    /// Accepts a message, and then releases `memory`. Pass `None` if the caller keeps the permit.
    pub(crate) async fn accept(
        &self,
        tenant: &Tenant,
        mut request: SubmitRequest,
        origin: Origin,
        memory: Option<Permit>,
    ) -> Result<SubmitResponse, Refusal> {
        let acceptor = Arc::clone(&self.acceptor);
        let tenant = tenant.clone();
        let metrics = Arc::clone(&self.metrics);
        let key = self.key.clone();
        default_recipients(&mut request);
        let span = if request.dry_run { None } else { self.span() };
        if let Some(span) = &span {
            span.set("postrider.tenant", tenant.to_string());
            span.set("postrider.recipients", request.recipients.len() as i64);
        }
        let is_of_client = matches!(origin, Origin::Api | Origin::Smtp(_)) && !request.dry_run;
        let submitter = is_of_client.then(|| (tenant.clone(), key.clone()));
        let accepting = async move {
            let _permit = memory;
            let mut submission = metrics.begin(&request);
            let is_dry_run = request.dry_run;
            let answer = acceptor.accept(&tenant, request, origin, key, &mut submission).await;
            if !is_dry_run {
                metrics.end(&submission, &tenant, &answer);
            }
            answer
        };
        let accepting = self.tasks.spawn("accept", telemetry::within(span, accepting));
        let answer = accepting.await.unwrap_or_else(|error| {
            tracing::error!(%error, "accept task failed, the message may be queued or not");
            let problem = "the message could not be processed, and may or may not be queued; repeat the call with the same \
                           idempotency key";
            Err(Refusal::new(Reason::Internal, problem))
        })?;
        if let Some(submitter) = submitter {
            self.submissions.accepted(submitter, &answer.recipients);
        }
        Ok(answer)
    }

    /// The span of the next message, if that is traced.
    fn span(&self) -> Option<OpenSpan> {
        match &self.call {
            Some(call)
                if call.messages.fetch_add(1, Ordering::Relaxed) < MESSAGES_IN_CALL_TRACE =>
            {
                self.traces.child("submit", call.span.clone()?)
            }
            Some(_) | None => self.traces.begin("submit", None),
        }
    }
}
