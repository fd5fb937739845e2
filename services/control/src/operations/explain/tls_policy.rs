//! Explains an attempt that a TLS policy has stopped.

use model::{Event, EventKind, Hop, shell_operand};

/// The hop of `event`, if its policy kept the message from being sent.
fn stopped(event: &Event) -> Option<&Hop> {
    let hop = event.hop.as_ref()?;
    let was_stopped = event.kind != EventKind::Delivered && hop.tls_policy != "mta-sts-testing";
    (was_stopped && !hop.tls_policy_failure.is_empty()).then_some(hop)
}

/// Names the policy, and what failed.
pub(super) fn meaning(event: &Event) -> Option<String> {
    let hop = stopped(event)?;
    let policy = &hop.tls_policy;
    let failure = &hop.tls_policy_failure;
    Some(format!("The TLS policy \"{policy}\" forbids sending: {failure}."))
}

/// What to do about it. `retry` is the command that retries the domain's mail.
pub(super) fn remedy(event: &Event, is_tenant: bool, retry: &str) -> Option<String> {
    let hop = stopped(event)?;
    let domain = event.recipient.domain();
    let way_out = match hop.tls_policy.as_str() {
        _ if is_tenant => "If it cannot wait, ask the operator.".to_owned(),
        "required" => {
            "The policy is tls = \"required\" in delivery.domains or delivery.providers.".to_owned()
        }
        _ => format!(
            "If all domains fail, run `postrider doctor` on a worker. To send without this protection: postrider tls exempt {}, then {retry}",
            shell_operand(domain.as_str())
        ),
    };
    Some(format!(
        "It is retried automatically. Tell the postmaster of {domain} what failed. {way_out}"
    ))
}
