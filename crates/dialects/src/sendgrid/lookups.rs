//! Answers the read-only calls for scopes, domains, and one address on a suppression list.

use api::v1::{Scope, Suppression};
use model::Timestamp;
use serde_json::{Value, json};

use crate::{Answer, Call, lookup};

/// Our scopes, each with those of SendGrid whose calls it allows.
const SCOPES: [(Scope, &[&str]); 2] = [
    (Scope::Send, &["mail.send"]),
    (
        Scope::Read,
        &[
            "whitelabel.read",
            "suppression.bounces.read",
            "suppression.spam_reports.read",
            "asm.suppressions.global.read",
        ],
    ),
];

pub(super) fn scopes() -> Call {
    lookup::caller(|caller| {
        let granted = SCOPES.iter().filter(|(ours, _)| caller.scopes().any(|it| it == *ours));
        let scopes = Vec::from_iter(granted.flat_map(|(_, theirs)| *theirs));
        Ok(Answer::json(&json!({ "scopes": scopes })))
    })
}

pub(super) fn domains() -> Call {
    lookup::domains(|all| {
        let described = (1_u32..).zip(all).map(|(id, domain)| {
            json!({ "id": id, "domain": domain.name, "subdomain": domain.return_path_label, "valid": lookup::is_verified(domain) })
        });
        Answer::json(&Value::from_iter(described))
    })
}

/// The answer is a list, which is empty if the address is not suppressed.
pub(super) fn suppression(
    address: &str,
    now: Timestamp,
    is_on_list: fn(&Suppression) -> bool,
) -> Call {
    lookup::suppression(address, now, is_on_list, |address, found| {
        let described = found.map(|one| {
            json!({ "email": address, "created": lookup::time(one.since).as_second(), "reason": one.detail, "status": "5.0.0" })
        });
        Ok(Answer::json(&Value::from_iter(described)))
    })
}

pub(super) fn unsubscribe(address: &str, now: Timestamp) -> Call {
    lookup::suppression(address, now, lookup::is_unsubscribe, |address, found| {
        Ok(Answer::json(
            &found.map_or_else(|| json!({}), |_| json!({ "recipient_email": address })),
        ))
    })
}
