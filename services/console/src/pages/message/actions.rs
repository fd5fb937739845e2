//! Cancels one message, retries it, or sends it again.

use api::v1::{CancelRequest, JobState, JobStatus, ResendRequest, RetryMessageRequest, Scope};
use model::MessageId;
use tonic::Status;

use crate::pages::{Outcome, done};
use crate::view::{Form, Html, Look, Url, count};
use crate::visit::Visit;

fn url(visit: &Visit) -> Url {
    visit.url("/messages").segment(&visit.text("id"))
}

pub(super) fn cancel_dialog(visit: &Visit, waiting: u64) -> Option<Html> {
    let about = format!(
        "It will not be sent to {}. This cannot be undone. A copy that is being sent right now may still arrive.",
        count(waiting, "waiting recipient")
    );
    let form = Form::new(url(visit).segment("cancel"), "Cancel message").about(&about);
    visit.may(Scope::Support).then(|| form.dialog("Cancel message", Look::Danger))
}

pub(crate) async fn cancel(visit: Visit) -> Outcome {
    let request = CancelRequest { id: visit.text("id"), tenant: visit.tenant.clone() };
    let answer = visit.api.messages().cancel(request).await?.into_inner();
    let text = match answer.cancelling_job_ids.len() as u64 {
        0 => "The message no longer waits, so nothing was cancelled.".to_owned(),
        jobs => format!("The message is being cancelled for {}.", count(jobs, "recipient")),
    };
    done(url(&visit), text)
}

pub(super) fn retry_button(visit: &Visit) -> Option<Html> {
    let form = Form::new(url(visit).segment("retry"), "Retry now");
    visit.may(Scope::Support).then(|| form.button(Look::Plain))
}

pub(crate) async fn retry(visit: Visit) -> Outcome {
    let request = RetryMessageRequest { id: visit.text("id"), tenant: visit.tenant.clone() };
    let text = match visit.api.operations().retry_message(request).await?.into_inner().due {
        0 => "The message no longer waits for a retry.",
        _ => "The message will be tried now.",
    };
    done(url(&visit), text)
}

/// For a job that has ended. The form has an idempotency key, so sending it twice makes one copy.
pub(super) fn resend_dialog(visit: &Visit, job: &JobStatus) -> Option<Html> {
    let twice = match job.state() {
        JobState::Delivered => " The first was delivered, so the recipient will have it twice.",
        JobState::Unknown => " The first may have been delivered.",
        _ => "",
    };
    let about =
        format!("One copy goes to {} now, and cannot be called back.{twice}", job.recipient);
    let action = visit.url("/messages").segment(&job.job_id).segment("resend");
    let form = Form::new(action, "Send again")
        .about(&about)
        .hidden("key", &format!("resend/{}", MessageId::fresh()));
    let is_possible = visit.may(Scope::Support) && !job.recipient.is_empty();
    is_possible.then(|| form.dialog("Send again", Look::Plain))
}

pub(crate) async fn resend(visit: Visit) -> Outcome {
    let request = ResendRequest {
        id: visit.text("id"),
        tenant: visit.tenant.clone(),
        idempotency_key: visit.text("key"),
    };
    let copy = visit.api.submission().resend(request).await?.into_inner();
    match copy.recipients.into_iter().find_map(|recipient| recipient.error) {
        Some(error) if error.reason == "SUPPRESSED" => Err(Status::failed_precondition(
            "nothing was sent, because the address is suppressed. Open the recipient to see why, and to lift that",
        )),
        Some(error) => Err(Status::unavailable(error.detail)),
        None => done(visit.url("/messages").segment(&copy.message_id), "The copy was accepted."),
    }
}
