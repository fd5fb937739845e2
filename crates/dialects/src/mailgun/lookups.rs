//! Serves the read-only calls for domains, and for one address on a suppression list.

use api::v1::{SendingDomain, Suppression};
use http::StatusCode;
use model::Timestamp;
use serde_json::{Value, json};

use crate::{ApiResponse, Call, Error, lookup};

pub(super) fn domains() -> Call {
    lookup::domains(|all| {
        let items = Value::from_iter(all.iter().map(described));
        ApiResponse::json(&json!({ "total_count": all.len(), "items": items }))
    })
}

pub(super) fn domain(name: &str) -> Call {
    lookup::domain(name, |one| {
        ApiResponse::json(
            &json!({ "domain": described(one), "sending_dns_records": [], "receiving_dns_records": [] }),
        )
    })
}

/// The response has the fields of all three lists.
pub(super) fn suppression(
    address: &str,
    now: Timestamp,
    is_on_list: fn(&Suppression) -> bool,
) -> Call {
    lookup::suppression(address, now, is_on_list, |address, found| {
        let found = found.ok_or_else(not_listed)?;
        Ok(ApiResponse::json(&json!({
            "address": address, "created_at": date(found.since), "code": reply_code(&found.detail), "error": found.detail, "tags": ["*"],
        })))
    })
}

/// The code of the SMTP failure that `detail` begins with. An entry that has only a note gets Mailgun's default.
fn reply_code(detail: &str) -> &str {
    let is_failure = |word: &&str| word.len() == 3 && matches!(word.parse::<u16>(), Ok(400..=599));
    detail.split([' ', '-']).next().filter(is_failure).unwrap_or("550")
}

pub(super) fn not_listed() -> Error {
    Error::new(StatusCode::NOT_FOUND, "NOT_FOUND", "the address is not on this list")
}

fn described(domain: &SendingDomain) -> Value {
    json!({
        "id": domain.name,
        "name": domain.name,
        "state": if lookup::is_verified(domain) { "active" } else { "unverified" },
        "created_at": date(domain.added_at),
        "type": "custom",
        "is_disabled": false,
        "smtp_login": domain.tenant,
        "spam_action": "disabled",
        "wildcard": false,
    })
}

fn date(time: Option<prost_types::Timestamp>) -> String {
    lookup::time(time).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}
