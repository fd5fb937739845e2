//! The API of SendGrid: JSON, with a bearer key.

mod copies;
pub mod event;
mod lookups;
mod message;
mod settings;
pub mod signature;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use model::Timestamp;
use serde_json::json;

use crate::call::{add_header, json_response};
use crate::dialect::route;
use crate::error::FieldNames;
use crate::mail::outcome;
use crate::{Batch, Call, Error, Weight, json, lookup};

const SUPPORTED: &str = "POST /v3/mail/send, and GET for /v3/scopes, /v3/whitelabel/domains, and one address in \
                         /v3/suppression/bounces, /v3/suppression/spam_reports and /v3/asm/suppressions/global";
const FIELDS: FieldNames = &[
    ("recipients", "personalizations"),
    ("text", "content"),
    ("html", "content"),
    ("pool", "ip_pool_name"),
];

pub(crate) fn translate(
    head: &Parts,
    path: &[&str],
    max_bytes: usize,
    now: Timestamp,
) -> Result<Call, Error> {
    if head.headers.get("on-behalf-of").is_some_and(|subuser| !subuser.is_empty()) {
        let problem = "is not supported by Postrider; use the API key of that tenant";
        return Err(Error::invalid("On-Behalf-Of", problem));
    }
    Ok(match (head.method.as_str(), path.get(1..).unwrap_or_default()) {
        ("POST", ["mail", "send"]) => send(max_bytes),
        ("GET", ["scopes"]) => lookups::scopes(),
        ("GET", ["whitelabel", "domains"]) => lookups::domains(),
        ("GET", ["suppression", "bounces", address]) => {
            lookups::suppression(address, now, lookup::is_bounce)
        }
        ("GET", ["suppression", "spam_reports", address]) => {
            lookups::suppression(address, now, lookup::is_complaint)
        }
        ("GET", ["asm", "suppressions", "global", address]) => lookups::unsubscribe(address, now),
        _ => return Err(Error::no_route(&route(head), SUPPORTED)),
    })
}

fn send(max_bytes: usize) -> Call {
    let is_sandbox = Arc::new(AtomicBool::new(false));
    let was_sandbox = Arc::clone(&is_sandbox);
    let weigh =
        move |body: &Bytes| Weight { bytes: copies::room(body, max_bytes), ..json::weigh(body) };
    let request = move |body: &Bytes| {
        let mail = message::read(json::parse(body)?)?;
        is_sandbox.store(mail.options.dry_run, Ordering::Relaxed);
        copies::messages(mail, copies::room(body, max_bytes))
    };
    let call = Call::submit(weigh, request, move |batch| {
        outcome::answer(batch, |sent| {
            let mut response = Response::new(String::new());
            if !was_sandbox.load(Ordering::Relaxed) {
                *response.status_mut() = StatusCode::ACCEPTED;
            }
            add_header(&mut response, "x-message-id", &sent.message_id);
            response
        })
    });
    call.with_batch(Batch::Copies)
}

pub(crate) fn refuse(error: &Error) -> Response<String> {
    let status = match error.status {
        StatusCode::UNPROCESSABLE_ENTITY => StatusCode::FORBIDDEN,
        status => status,
    };
    let message = error.message_with(FIELDS);
    let field = message.split_once(": ").map(|(field, _)| field).filter(|it| !it.contains(' '));
    json_response(
        status,
        &json!({ "errors": [{ "message": message, "field": field, "help": null }] }),
    )
}
