//! The API of SendGrid: JSON, with a bearer key.

mod copies;
pub mod event;
mod lookups;
mod message;
mod settings;
pub mod signature;

use std::sync::{Arc, OnceLock};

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

/// The tag with the X-Message-Id of a call that has become several messages.
const CALL_TAG: &str = "sendgrid:x-message-id";
const SUPPORTED: &str = "POST /v3/mail/send, and GET for /v3/scopes, /v3/user/account, /v3/user/credits, /v3/user/profile, \
                         /v3/whitelabel/domains, and one address in /v3/suppression/bounces, /v3/suppression/spam_reports \
                         and /v3/asm/suppressions/global";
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
        ("GET", ["user", "account"]) => lookups::account(),
        ("GET", ["user", "credits"]) => lookups::credits(now),
        ("GET", ["user", "profile"]) => lookups::profile(),
        ("GET", ["whitelabel", "domains"]) => lookups::domains(head),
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
    let read = Arc::new(OnceLock::new());
    let known = Arc::clone(&read);
    let weigh =
        move |body: &Bytes| Weight { bytes: copies::room(body, max_bytes), ..json::weigh(body) };
    let request = move |body: &Bytes| {
        let mail = message::read(json::parse(body)?)?;
        let status = if mail.options.dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
        let mut batch = copies::messages(mail, copies::room(body, max_bytes))?;
        let id = copies::tag_call(&mut batch.messages, body);
        known.get_or_init(|| (status, id));
        Ok(batch)
    };
    let call = Call::submit(weigh, request, move |batch| {
        outcome::answer(batch, FIELDS, |sent| {
            let mut response = Response::new(String::new());
            let (status, id) = read.get().cloned().unwrap_or_default();
            *response.status_mut() = status;
            add_header(&mut response, "x-message-id", id.as_ref().unwrap_or(&sent.message_id));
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
