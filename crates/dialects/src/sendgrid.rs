//! The API of SendGrid: one call, in JSON, with a bearer key.

mod copies;
pub mod event;
mod message;
mod settings;
pub mod signature;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use serde_json::json;

use crate::call::{add_header, json_response};
use crate::dialect::route;
use crate::error::FieldNames;
use crate::mail::outcome;
use crate::{Batch, Call, Error, Weight, json};

const FIELDS: FieldNames = &[
    ("recipients", "personalizations"),
    ("text", "content"),
    ("html", "content"),
    ("pool", "ip_pool_name"),
];

pub(crate) fn translate(head: &Parts, path: &[&str], max_bytes: usize) -> Result<Call, Error> {
    if (head.method.as_str(), path) != ("POST", &["v3", "mail", "send"][..]) {
        return Err(Error::no_route(&route(head), "POST /v3/mail/send"));
    }
    if head.headers.get("on-behalf-of").is_some_and(|subuser| !subuser.is_empty()) {
        let problem = "is not supported by Postrider; use the API key of that tenant";
        return Err(Error::invalid("On-Behalf-Of", problem));
    }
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
    Ok(call.with_batch(Batch::Copies))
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
