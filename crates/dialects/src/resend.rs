//! The API of Resend: JSON, with a bearer key.

pub mod event;
mod message;

use std::sync::{Arc, OnceLock};

use api::v1::submit_result::Outcome;
use api::v1::{
    CancelRequest, CancelResponse, GetRequest, GetResponse, SendingDomain, SubmitBatchRequest,
    SubmitBatchResponse, SubmitRequest, SubmitResult,
};
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use serde_json::{Value, json};

use self::message::message;
use crate::call::json_response;
use crate::dialect::{header_text, route};
use crate::error::FieldNames;
use crate::event::iso;
use crate::json::Field;
use crate::mail::{idempotency_key, outcome, recipients, single};
use crate::{ApiResponse, Batch, Call, Error, json, lookup};

const SUPPORTED: &str =
    "POST /emails, POST /emails/batch, GET /emails/{id}, POST /emails/{id}/cancel and GET /domains";
const NO_ID: &str = "00000000-0000-0000-0000-000000000000";
const FIELDS: FieldNames =
    &[("recipients", "to"), ("send_at", "scheduled_at"), ("idempotency_key", "Idempotency-Key")];

pub(crate) fn translate(head: &Parts, path: &[&str]) -> Result<Call, Error> {
    let key = head.headers.get("idempotency-key").filter(|key| !key.is_empty());
    let key = key.map(|key| idempotency_key("resend", [key.as_bytes()]));
    match (head.method.as_str(), path) {
        ("POST", ["emails"]) => Ok(send(key.unwrap_or_default())),
        ("POST", ["emails", "batch"]) => match header_text(head, "x-batch-validation") {
            Some("permissive") => Ok(send_each(key)),
            Some("strict") | None => Ok(send_all(key)),
            Some(_) => Err(Error::invalid("x-batch-validation", "must be strict or permissive")),
        },
        ("GET", ["emails", id]) => {
            let request = GetRequest { id: (*id).to_owned(), ..GetRequest::default() };
            let answer = |found: GetResponse| Ok(ApiResponse::json(&email(&found)));
            Ok(Call::of("/postrider.v1.Messages/Get", request, answer))
        }
        ("POST", ["emails", id, "cancel"]) => Ok(cancel((*id).to_owned())),
        ("GET", ["domains"]) => Ok(lookup::domains(|all| {
            let data = Value::from_iter(all.iter().map(domain));
            ApiResponse::json(&json!({ "object": "list", "has_more": false, "data": data }))
        })),
        ("GET", ["domains", id]) => Ok(lookup::domain(id, |one| ApiResponse::json(&domain(one)))),
        _ => Err(Error::no_route(&route(head), SUPPORTED)),
    }
}

pub(crate) fn refuse(error: &Error) -> Response<String> {
    let (status, name) = match (&*error.reason, error.status.as_u16()) {
        ("API_KEY_MISSING", _) => (StatusCode::UNAUTHORIZED, "missing_api_key"),
        ("API_KEY_SCOPE", _) => (StatusCode::UNAUTHORIZED, "restricted_api_key"),
        ("FROM_DOMAIN_UNVERIFIED", _) => (StatusCode::FORBIDDEN, "validation_error"),
        (_, 400) => (StatusCode::UNPROCESSABLE_ENTITY, "validation_error"),
        (_, 404) => (error.status, "not_found"),
        (_, 409) => (error.status, "invalid_idempotent_request"),
        (_, 429) => (error.status, "rate_limit_exceeded"),
        (_, 500..) => (error.status, "application_error"),
        // Also for a wrong key. The client for PHP takes "invalid_api_key" for a success.
        _ => (error.status, "validation_error"),
    };
    let message = error.message_with(FIELDS);
    json_response(
        status,
        &json!({ "statusCode": status.as_u16(), "name": name, "message": message }),
    )
}

fn send(key: String) -> Call {
    let request = move |body: &Bytes| {
        let message = message(json::parse(body)?, recipients)?;
        Ok(single(SubmitRequest { idempotency_key: key.clone(), ..message }))
    };
    Call::submit(json::weigh, request, |batch| {
        outcome::answer(batch, FIELDS, |sent| {
            json_response(StatusCode::OK, &json!({ "id": sent.message_id }))
        })
    })
}

/// Sends a [strict](Batch::Strict) batch. Clients match ids by their position, so a message that is left out gets the
/// nil id.
fn send_all(key: Option<String>) -> Call {
    let request = move |body: &Bytes| {
        let unchecked = |addresses: Field| addresses.list(Field::text);
        Ok(batch(json::parse(body)?.list(|item| message(item, unchecked))?, key.as_deref()))
    };
    Call::submit(json::weigh, request, |batch| {
        let id = |result: &SubmitResult| match &result.outcome {
            Some(Outcome::Accepted(sent)) => json!({ "id": sent.message_id }),
            Some(Outcome::Refused(_)) | None => json!({ "id": NO_ID }),
        };
        let data = Value::from_iter(batch.results.iter().map(id));
        outcome::answer(batch, FIELDS, |_| json_response(StatusCode::OK, &json!({ "data": data })))
    })
}

/// Sends the valid messages of a batch. An empty message is the placeholder for each one that cannot be translated.
fn send_each(key: Option<String>) -> Call {
    let unread = Arc::new(OnceLock::new());
    let known = Arc::clone(&unread);
    let request = move |body: &Bytes| {
        let read = json::parse(body)?.list(|item| Ok(message(item, recipients)))?;
        known.get_or_init(|| Vec::from_iter(read.iter().map(|one| one.as_ref().err().cloned())));
        Ok(batch(read.into_iter().map(Result::unwrap_or_default).collect(), key.as_deref()))
    };
    let answer = move |batch: SubmitBatchResponse| {
        let mut data = Vec::new();
        let mut errors = Vec::new();
        for (index, result) in batch.results.into_iter().enumerate() {
            let unread: Option<Error> = unread.get().and_then(|all| all.get(index)?.clone());
            match unread.map_or_else(|| outcome::accepted(result, FIELDS), Err) {
                Ok(sent) => data.push(json!({ "id": sent.message_id })),
                Err(error) => {
                    errors.push(json!({ "index": index, "message": error.message_with(FIELDS) }));
                }
            }
        }
        Ok(ApiResponse::json(&json!({ "data": data, "errors": errors })))
    };
    Call::submit(json::weigh, request, answer).with_batch(Batch::Independent)
}

fn batch(mut messages: Vec<SubmitRequest>, key: Option<&str>) -> SubmitBatchRequest {
    for (index, message) in messages.iter_mut().enumerate() {
        message.idempotency_key = key.map(|key| format!("{key}/{index}")).unwrap_or_default();
    }
    SubmitBatchRequest { messages }
}

fn cancel(id: String) -> Call {
    let request = CancelRequest { id: id.clone(), tenant: String::new() };
    Call::of("/postrider.v1.Messages/Cancel", request, move |cancelled: CancelResponse| {
        if cancelled.cancelling_job_ids.is_empty() {
            Err(Error::invalid("id", "this email no longer waits: it was sent or cancelled"))
        } else {
            Ok(ApiResponse::json(&json!({ "object": "email", "id": id })))
        }
    })
}

/// Describes a sending domain. Its name is also its id.
fn domain(domain: &SendingDomain) -> Value {
    json!({
        "object": "domain",
        "id": domain.name,
        "name": domain.name,
        "status": if lookup::is_verified(domain) { "verified" } else { "pending" },
        "created_at": iso(lookup::time(domain.added_at)),
        "region": "us-east-1",
        "capabilities": { "sending": "enabled", "receiving": "disabled" },
        "records": [],
    })
}

/// Describes a message by its events. They do not have its content, and do not distinguish To from Cc and Bcc.
fn email(found: &GetResponse) -> Value {
    let job = found.jobs.first();
    let first = job.and_then(|job| job.events.first());
    let summary = first.and_then(|event| event.message.as_ref());
    let time =
        |time: Option<prost_types::Timestamp>| Some(api::timestamp_from_wire(&time?)?.to_string());
    let accepted = first.filter(|event| event.kind() == api::v1::EventKind::Accepted);
    json!({
        "object": "email",
        "id": found.message_id,
        "to": Value::from_iter(found.jobs.iter().map(|job| job.recipient.as_str())),
        "from": summary.map(|summary| &summary.from),
        "subject": summary.map_or("", |summary| summary.subject.as_str()),
        "created_at": time(first.and_then(|event| event.accepted_at)),
        "scheduled_at": time(accepted.and_then(|event| event.next_attempt_at)),
        "last_event": job.map(event::last_event),
        "html": null,
        "text": null,
        "cc": [],
        "bcc": [],
        "reply_to": [],
    })
}
