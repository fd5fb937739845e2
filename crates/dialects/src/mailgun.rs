//! The API of Mailgun: forms in, JSON out, with the key as the password of Basic authentication.
//!
//! The domain in a path is ignored: From decides who signs, and a tenant has one log and one suppression list.

pub mod event;
mod list;
mod lookups;
mod message;
mod options;
pub mod signature;
mod variables;

use api::v1::{
    RemoveSuppressionRequest, RemoveSuppressionResponse, Suppression, SuppressionReason,
};
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use model::Timestamp;
use serde_json::json;

use self::message::Format;
use crate::call::{add_header, json_response};
use crate::dialect::route;
use crate::error::FieldNames;
use crate::form::{Form, url_encoded};
use crate::mail::{outcome, single};
use crate::{ApiResponse, Call, Error, lookup};

const SUPPORTED: &str = "POST /v3/{domain}/messages and messages.mime, GET /v3/{domain}/events, GET /v3/domains, and GET and DELETE \
                         /v3/{domain}/{bounces, complaints or unsubscribes}/{address}";
const FIELDS: FieldNames = &[
    ("recipients", "to"),
    ("personalizations", "to"),
    ("reply_to", "h:Reply-To"),
    ("attachments", "attachment"),
    ("send_at", "o:deliverytime"),
    ("pool", "o:sending-ip-pool"),
    ("raw", "message"),
];

pub(crate) fn translate(head: &Parts, path: &[&str], now: Timestamp) -> Result<Call, Error> {
    let lift = |address, reason| lift(head, address, reason);
    let find = |address: &str, is_on_list: fn(&Suppression) -> bool| {
        Ok(lookups::suppression(address, now, is_on_list))
    };
    match (head.method.as_str(), path) {
        ("POST", ["v3", _, "messages"]) => Ok(send(Form::of(head)?, Format::Parts)),
        ("POST", ["v3", _, "messages.mime"]) => Ok(send(Form::of(head)?, Format::Mime)),
        ("GET", ["v3", _, "events"]) => list::first_page(head),
        ("GET", ["v3", _, "events", cursor]) => list::later_page(head, cursor),
        ("GET", ["v3" | "v4", "domains"]) => Ok(lookups::domains()),
        ("GET", ["v3" | "v4", "domains", name]) => Ok(lookups::domain(name)),
        ("GET", ["v3", _, "bounces", address]) => find(address, lookup::is_bounce),
        ("GET", ["v3", _, "complaints", address]) => find(address, lookup::is_complaint),
        ("GET", ["v3", _, "unsubscribes", address]) => find(address, lookup::is_unsubscribe),
        ("DELETE", ["v3", _, "bounces", address]) => lift(address, SuppressionReason::HardBounce),
        ("DELETE", ["v3", _, "complaints", address]) => lift(address, SuppressionReason::Complaint),
        ("DELETE", ["v3", _, "unsubscribes", address]) => {
            lift(address, SuppressionReason::Unsubscribe)
        }
        _ => Err(Error::no_route(&route(head), SUPPORTED)),
    }
}

pub(crate) fn refuse(error: &Error) -> Response<String> {
    let status = match (&*error.reason, error.status) {
        ("FROM_DOMAIN_UNVERIFIED", _) => StatusCode::FORBIDDEN,
        (_, StatusCode::UNPROCESSABLE_ENTITY) => StatusCode::BAD_REQUEST,
        (_, status) => status,
    };
    let message = match &*error.reason {
        "API_KEY_MISSING" => "no API key; send it as the password of Basic authentication".into(),
        _ => error.message_with(FIELDS),
    };
    let mut response = json_response(status, &json!({ "message": message }));
    if status == StatusCode::UNAUTHORIZED {
        // Some clients send their password only after this challenge.
        add_header(&mut response, "www-authenticate", "Basic realm=\"Postrider\"");
    }
    response
}

fn send(form: Form, format: Format) -> Call {
    let weighed = form.clone();
    let weigh = move |body: &Bytes| message::weigh(&weighed, body);
    let request = move |body: &Bytes| message::read(&form, body, format).map(single);
    Call::submit(weigh, request, |batch| {
        outcome::answer(batch, FIELDS, |sent| {
            // Clients compare this text.
            let body = json!({ "id": sent.header_message_id, "message": "Queued. Thank you." });
            json_response(StatusCode::OK, &body)
        })
    })
}

/// Removes the suppressions of `address` that have this `reason`, and no others.
fn lift(head: &Parts, address: &str, reason: SuppressionReason) -> Result<Call, Error> {
    let mut query = url_encoded(head.uri.query().unwrap_or_default().to_owned().into());
    if let Some(filter) = query.find(|it| !it.value.is_empty() && it.value != "*") {
        return Err(Error::unsupported(&filter.name));
    }
    let address = address.to_owned();
    let request = RemoveSuppressionRequest {
        recipient: address.clone(),
        reason: reason.into(),
        ..RemoveSuppressionRequest::default()
    };
    let answer = move |answer: RemoveSuppressionResponse| match answer.removed {
        0 => Err(lookups::not_listed()),
        _ => Ok(ApiResponse::json(
            &json!({ "message": "the address was removed", "address": address }),
        )),
    };
    Ok(Call::of("/postrider.v1.Suppressions/Remove", request, answer))
}
