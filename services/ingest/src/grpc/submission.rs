//! The gRPC service `Submission`: one message, a batch, a stream, or a copy of an earlier one. [`SubmissionAgent`] does the work.

mod key_order;
mod left_out;
mod resend;
mod unreadable;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use access::caller::Caller;
use access::keys::{VerifiedKey, tenant_of};
use access::memory::{MessagePermits, Permit};
use access::refusal::Refusal;
use access::refusal::violations::{Violations, status};
use api::v1::submission_server::Submission;
use api::v1::submit_result::Outcome;
use api::v1::{
    ResendRequest, SubmitBatchRequest, SubmitBatchResponse, SubmitRequest, SubmitResponse,
    SubmitResult, SubmitStreamRequest, SubmitStreamResponse,
};
use dialects::Batch;
use futures_util::{Stream, StreamExt as _, future, stream};
use model::Tenant;
use prost::Message as _;
use records::Erasures;
use runtime::Shutdown;
use tonic::{Code, Request, Response, Status, Streaming};

use self::key_order::{KeyGuard, KeyOrder};
use self::left_out::{EventFields, is_skippable};
pub(crate) use self::unreadable::UnreadableMessages;
use crate::accept::agent::{CallTrace, SubmissionAgent};
use crate::accept::origin::Origin;
use crate::accept::recipients::default_recipients;
use crate::content::envelope::address_lists;

/// The maximum number of messages in progress for one batch or stream.
const MAX_IN_PROGRESS: usize = 256;
/// The maximum number of messages in a batch.
pub(crate) const BATCH_LIMIT: usize = 500;
/// The largest response that gRPC clients read by default, in bytes.
const ANSWER_LIMIT: usize = 4 << 20;
/// The estimated size of a response: for each recipient, without its address, and for each message,
/// with its Message-ID and a possible error text.
const ANSWER_BYTES_PER_RECIPIENT: usize = 48;
const ANSWER_BYTES_PER_MESSAGE: usize = 1400;

/// The service `postrider.v1.Submission`.
pub(crate) struct SubmissionService {
    pub(crate) agent: SubmissionAgent,
    pub(crate) erasures: Erasures,
    pub(crate) shutdown: Shutdown,
}

impl SubmissionService {
    /// An agent that knows the API key of this call, and its trace.
    fn agent_for<T>(&self, request: &Request<T>) -> SubmissionAgent {
        let key = request.extensions().get::<VerifiedKey>();
        SubmissionAgent {
            call: Some(Arc::new(CallTrace::new(request.extensions().get().cloned()))),
            key: key.map(|key| key.name().clone()),
            ..self.agent.clone()
        }
    }
}

type SubmitStreamStream = Pin<Box<dyn Stream<Item = Result<SubmitStreamResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Submission for SubmissionService {
    async fn submit(
        &self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitResponse>, Status> {
        let tenant = tenant_of(&request)?;
        let agent = self.agent_for(&request);
        let accept = agent.accept(&tenant, request.into_inner(), Origin::Api, None);
        let accepted = accept.await?;
        Ok(Response::new(accepted))
    }

    async fn submit_batch(
        &self,
        request: Request<SubmitBatchRequest>,
    ) -> Result<Response<SubmitBatchResponse>, Status> {
        let tenant = tenant_of(&request)?;
        let agent = self.agent_for(&request);
        let unreadable = UnreadableMessages::of(&request);
        // Only a vendor-compatible API sets this.
        let batch = request.extensions().get().copied().unwrap_or(Batch::Independent);
        let mut messages = request.into_inner().messages;
        messages.iter_mut().for_each(default_recipients);
        check_batch(&messages)?;
        if batch != Batch::Independent && messages.len() > 1 {
            dry_run_batch(&agent, &tenant, &messages, batch).await?;
        }
        let is_reported = |it: &&SubmitRequest| batch != Batch::Independent && !it.dry_run;
        let mut outlines =
            Vec::from_iter(messages.iter().take_while(is_reported).map(EventFields::of));
        if !outlines.is_empty() && agent.acceptor.hides_subjects(&tenant) {
            outlines.iter_mut().for_each(EventFields::hide_subjects);
        }
        let mut order = KeyOrder::default();
        let results: Vec<SubmitResult> = stream::iter(messages)
            .enumerate()
            .map(|(index, message)| {
                let turn = order.turn(&message.idempotency_key);
                accept(&agent, &tenant, unreadable.check(index, message), None, turn)
            })
            .buffered(MAX_IN_PROGRESS)
            .collect()
            .await;
        let acceptor = &agent.acceptor;
        for (id, event) in left_out::events(&outlines, &results, &tenant, acceptor.clock.now()) {
            acceptor.record(id, event.encode_to_vec()).await;
        }
        Ok(Response::new(SubmitBatchResponse { results }))
    }

    async fn resend(
        &self,
        request: Request<ResendRequest>,
    ) -> Result<Response<SubmitResponse>, Status> {
        let tenant = Caller::of(&request).one_tenant(&request.get_ref().tenant)?;
        let agent = self.agent_for(&request);
        let copy =
            resend::copy(&agent.acceptor, &self.erasures, &tenant, request.into_inner()).await?;
        Ok(Response::new(agent.accept(&tenant, copy, Origin::Api, None).await?))
    }

    async fn check_resend(
        &self,
        request: Request<ResendRequest>,
    ) -> Result<Response<SubmitResponse>, Status> {
        let tenant = Caller::of(&request).one_tenant(&request.get_ref().tenant)?;
        let agent = self.agent_for(&request);
        let copy =
            resend::copy(&agent.acceptor, &self.erasures, &tenant, request.into_inner()).await?;
        let trial = SubmitRequest { dry_run: true, ..copy };
        Ok(Response::new(agent.accept(&tenant, trial, Origin::Api, None).await?))
    }

    type SubmitStreamStream = SubmitStreamStream;

    async fn submit_stream(
        &self,
        request: Request<Streaming<SubmitStreamRequest>>,
    ) -> Result<Response<SubmitStreamStream>, Status> {
        let tenant = tenant_of(&request)?;
        let permits = request.extensions().get::<MessagePermits>().cloned();
        let permits = permits.unwrap_or_default();
        let agent = self.agent_for(&request);
        let unreadable = UnreadableMessages::of(&request);
        let input_error = Arc::new(OnceLock::new());
        let first_error = Arc::clone(&input_error);
        let shutdown = self.shutdown.clone();
        let requested = async move { shutdown.requested().await };
        let messages = request
            .into_inner()
            .take_until(Box::pin(requested))
            // The first error ends the input. Messages before it are still answered.
            .scan((), move |(), message| {
                future::ready(message.map_err(|status| first_error.set(status)).ok())
            })
            .map(move |message| (message, permits.next()));
        let answers = stream_responses(agent, tenant, unreadable, messages);
        let final_status = final_status(input_error, self.shutdown.clone());
        Ok(Response::new(Box::pin(answers.chain(final_status))))
    }
}

/// Answers each message, in the order of completion.
fn stream_responses(
    agent: SubmissionAgent,
    tenant: Tenant,
    unreadable: UnreadableMessages,
    messages: impl Stream<Item = (SubmitStreamRequest, Option<Permit>)> + Send,
) -> impl Stream<Item = Result<SubmitStreamResponse, Status>> + Send {
    let mut order = KeyOrder::default();
    messages
        .enumerate()
        .map(move |(index, (message, memory))| {
            let agent = agent.clone();
            let tenant = tenant.clone();
            let SubmitStreamRequest { reference, message } = message;
            let message = message.unwrap_or_default();
            let turn = order.turn(&message.idempotency_key);
            let message = unreadable.check(index, message);
            async move {
                let result = accept(&agent, &tenant, message, memory, turn).await;
                Ok(SubmitStreamResponse { reference, result: Some(result) })
            }
        })
        .buffer_unordered(MAX_IN_PROGRESS)
}

/// The error that follows the last response if an input error or a shutdown ended the stream.
fn final_status(
    input_error: Arc<OnceLock<Status>>,
    shutdown: Shutdown,
) -> impl Stream<Item = Result<SubmitStreamResponse, Status>> + Send {
    let reason = move || {
        let shutting_down = || {
            let problem =
                "the server is shutting down; send the unanswered messages to another server";
            status(Code::Unavailable, "SHUTTING_DOWN", problem)
        };
        input_error.get().cloned().or_else(|| shutdown.is_requested().then(shutting_down))
    };
    stream::once(async move { reason() }).filter_map(|reason| future::ready(reason.map(Err)))
}

/// Checks the size of the batch and of its response. A client that cannot read the response would send the whole batch
/// again.
fn check_batch(messages: &[SubmitRequest]) -> Result<(), Refusal> {
    let mut violations = Violations::default();
    let count = messages.len();
    if count == 0 {
        violations.add("messages", "is empty; give at least one message");
    }
    if count > BATCH_LIMIT {
        violations.add(
            "messages",
            format!("has {count} entries, more than {BATCH_LIMIT}; split the batch"),
        );
    }
    let recipients = messages.iter().flat_map(|message| &message.recipients);
    let sizes = recipients.map(|recipient| recipient.len() + ANSWER_BYTES_PER_RECIPIENT);
    let lists = messages.iter().flat_map(address_lists);
    let listed =
        lists.map(|list| list.len() + list.matches('@').count() * ANSWER_BYTES_PER_RECIPIENT);
    if sizes.chain(listed).sum::<usize>() + count * ANSWER_BYTES_PER_MESSAGE > ANSWER_LIMIT {
        let problem = "have too many recipients together, so the response would be larger than the 4 MiB that clients \
             read; split the batch";
        violations.add("messages", problem);
    }
    violations.finish(Some(()))
}

/// Makes a dry run of each message. The error is that of the first one that is rejected and stops the `batch`. A quota
/// or a failure of the queue can still divide the batch later.
async fn dry_run_batch(
    agent: &SubmissionAgent,
    tenant: &Tenant,
    messages: &[SubmitRequest],
    batch: Batch,
) -> Result<(), Refusal> {
    for (number, message) in (1..).zip(messages) {
        let trial = SubmitRequest { dry_run: true, ..message.clone() };
        let Err(refused) = agent.accept(tenant, trial, Origin::Api, None).await else { continue };
        if !is_skippable(batch, message, &refused) {
            agent.metrics.count_early_rejection(&refused);
            let problem = format!("{refused}; this is message {number}, and none was sent");
            return Err(refused.with_message(problem));
        }
    }
    Ok(())
}

/// Accepts one message of a batch or stream, in its turn. A refusal does not end the call.
async fn accept(
    agent: &SubmissionAgent,
    tenant: &Tenant,
    message: Result<SubmitRequest, Refusal>,
    memory: Option<Permit>,
    mut turn: KeyGuard,
) -> SubmitResult {
    turn.wait().await;
    let message = message.inspect_err(|refusal| agent.metrics.count_early_rejection(refusal));
    let answer = match message {
        Ok(message) => agent.accept(tenant, message, Origin::Api, memory).await,
        Err(refusal) => Err(refusal),
    };
    let outcome = match answer {
        Ok(accepted) => Outcome::Accepted(accepted),
        Err(refused) => {
            let fault = super::refusals::fault(Status::from(refused.clone()).code());
            agent.submissions.refused(
                Some((tenant.clone(), agent.key.clone())),
                fault,
                refused.message(),
            );
            Outcome::Refused(refused.into())
        }
    };
    SubmitResult { outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use api::v1::SubmittedRecipient;
    use model::{JobId, MessageId};

    use super::*;

    fn answer(request: &SubmitRequest) -> SubmitResult {
        let recipient = |recipient: &String| SubmittedRecipient {
            recipient: recipient.clone(),
            job_id: JobId::fresh().to_string(),
            error: None,
        };
        SubmitResult {
            outcome: Some(Outcome::Accepted(SubmitResponse {
                message_id: MessageId::fresh().to_string(),
                recipients: request.recipients.iter().map(recipient).collect(),
                replayed: true,
                warnings: vec!["x".repeat(300)],
                header_message_id: "x".repeat(256),
            })),
        }
    }

    #[test]
    fn a_batch_is_refused_if_its_answer_could_exceed_4_mib() {
        let batch = |recipients| {
            let message = SubmitRequest {
                recipients: vec!["a@b.example".into(); recipients],
                ..SubmitRequest::default()
            };
            vec![message; BATCH_LIMIT]
        };
        for (recipients, is_accepted) in [(1, true), (115, true), (130, false), (1000, false)] {
            let messages = batch(recipients);
            let results = messages.iter().map(answer).collect();
            let length = SubmitBatchResponse { results }.encoded_len();
            assert_eq!(check_batch(&messages).is_ok(), is_accepted, "{recipients}");
            assert!(!is_accepted || length < ANSWER_LIMIT, "{length}");
        }
    }
}
