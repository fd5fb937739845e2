//! Checks requests to suppress addresses.

use access::caller::Caller;
use access::refusal::Refusal;
use access::refusal::violations::{Violations, invalid, quoted, read_time, status};
use api::v1::{ImportedAddress, SuppressionScope as WireScope};
use model::{
    Address, Domain, RecipientKey, Suppression, SuppressionOrigin, SuppressionReason,
    SuppressionScope, Tenant, Timestamp,
};
use tonic::{Code, Status};

/// The maximum characters of a note.
const NOTE_LIMIT: usize = 200;
/// The maximum bytes of a mailing list's name, as in a submission.
const LIST_LIMIT: usize = 128;

/// The list that a caller changes, and the origin of its changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// `None`: the list for all tenants.
    pub(super) tenant: Option<Tenant>,
    pub(super) origin: SuppressionOrigin,
}

/// Resolves the list of a request that names `tenant` or sets `all_tenants`.
pub(super) fn target(caller: &Caller, tenant: &str, all_tenants: bool) -> Result<Target, Status> {
    let origin = match caller {
        Caller::Admin => SuppressionOrigin::Administrator,
        Caller::Tenant(_) | Caller::Nobody => SuppressionOrigin::Tenant,
    };
    let tenant = match (all_tenants, origin) {
        (false, _) => Some(caller.one_tenant(tenant)?),
        (true, SuppressionOrigin::Administrator) if tenant.is_empty() => None,
        (true, SuppressionOrigin::Administrator) => {
            return Err(invalid("tenant", "must be empty if all_tenants is set"));
        }
        (true, SuppressionOrigin::Tenant | SuppressionOrigin::Event) => {
            return Err(status(
                Code::PermissionDenied,
                "ADMIN_ONLY",
                "all_tenants: only the administrator can suppress an address for all tenants; use the admin key",
            ));
        }
    };
    Ok(Target { tenant, origin })
}

/// Validates a requested suppression. The error names every invalid field.
pub(super) fn suppression(
    asked: ImportedAddress,
    target: &Target,
    now: Timestamp,
) -> Result<Suppression, Refusal> {
    let mut violations = Violations::default();
    let recipient = recipient(&asked.recipient, &mut violations);
    let reason =
        optional_reason(asked.reason, &mut violations).unwrap_or(SuppressionReason::Manual);
    if recipient.as_ref().is_some_and(is_whole_domain) && is_about_one_mailbox(reason) {
        // Exported bounce lists contain junk, and this would stop far too much mail.
        let problem = format!(
            "{} is a whole domain, which cannot bounce or complain; to suppress it, give the reason manual",
            quoted(&asked.recipient)
        );
        violations.add("recipient", problem);
    }
    let scope = optional_scope(asked.scope, asked.list, &mut violations);
    if asked.note.chars().count() > NOTE_LIMIT || asked.note.chars().any(char::is_control) {
        let problem = format!("must be at most {NOTE_LIMIT} characters without control characters");
        violations.add("note", problem);
    }
    let since = time("since", asked.since, &mut violations);
    let expires_at = time("expires_at", asked.expires_at, &mut violations);
    if expires_at.is_some_and(|end| end <= now) {
        violations.add("expires_at", "is in the past; omit it to suppress permanently");
    }
    let suppression = recipient.map(|recipient| Suppression {
        tenant: target.tenant.clone(),
        recipient_key: key(&recipient),
        recipient: Some(recipient),
        scope: scope.unwrap_or_else(|| default_scope(reason)),
        reason,
        origin: target.origin,
        event_id: String::new(),
        report_id: String::new(),
        detail: asked.note,
        since: since.unwrap_or(now).min(now),
        expires_at,
        removed_at: None,
    });
    violations.finish(suppression)
}

/// The recipient that a request names.
pub(super) fn recipient(text: &str, violations: &mut Violations) -> Option<Address> {
    let recipient = Address::accept(text).map_err(|problem| {
        let hint = match text.trim_start_matches('@').parse::<Domain>() {
            Ok(domain) => format!("; for the whole domain, write *@{domain}"),
            Err(_) => String::new(),
        };
        format!("{} {problem}{hint}", quoted(text))
    });
    violations.check("recipient", recipient)
}

/// The key of the address or the whole domain that a request names.
pub(super) fn key(recipient: &Address) -> RecipientKey {
    if is_whole_domain(recipient) {
        RecipientKey::of_domain(recipient.domain())
    } else {
        RecipientKey::of(recipient)
    }
}

fn is_whole_domain(recipient: &Address) -> bool {
    recipient.local() == Suppression::WILDCARD
}

fn is_about_one_mailbox(reason: SuppressionReason) -> bool {
    match reason {
        SuppressionReason::HardBounce
        | SuppressionReason::RepeatedSoftBounces
        | SuppressionReason::Complaint => true,
        SuppressionReason::Unsubscribe | SuppressionReason::Manual => false,
    }
}

/// The default scope for a reason.
fn default_scope(reason: SuppressionReason) -> SuppressionScope {
    match reason {
        SuppressionReason::Complaint | SuppressionReason::Unsubscribe => SuppressionScope::Bulk,
        SuppressionReason::HardBounce
        | SuppressionReason::RepeatedSoftBounces
        | SuppressionReason::Manual => SuppressionScope::All,
    }
}

/// Validates the requested reason, if there is one.
pub(super) fn optional_reason(
    number: i32,
    violations: &mut Violations,
) -> Option<SuppressionReason> {
    let reason = api::reason_from_wire(number);
    if reason.is_none() && number != 0 {
        violations.add("reason", format!("{number} is not a reason"));
    }
    reason
}

/// Validates the requested scope, if there is one.
pub(super) fn optional_scope(
    number: i32,
    list: String,
    violations: &mut Violations,
) -> Option<SuppressionScope> {
    let is_list = number == i32::from(WireScope::List);
    if is_list && list.is_empty() {
        violations.add("list", "is empty; name the mailing list");
    }
    if !is_list && !list.is_empty() {
        violations.add("list", "is set; use it only with SUPPRESSION_SCOPE_LIST");
    }
    if list.len() > LIST_LIMIT || list.chars().any(char::is_control) {
        let problem = format!("must be at most {LIST_LIMIT} bytes without control characters");
        violations.add("list", problem);
    }
    if WireScope::try_from(number).is_err() {
        violations.add("scope", format!("{number} is not a scope"));
    }
    api::scope_from_wire(number, list)
}

fn time(
    field: &str,
    time: Option<prost_types::Timestamp>,
    violations: &mut Violations,
) -> Option<Timestamp> {
    violations.check(field, read_time(&time?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_administrator_suppresses_for_all_tenants() {
        let acme = Caller::Tenant("acme".parse().unwrap());
        let refused = target(&acme, "", true).unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        let refused = target(&acme, "globex", false).unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        assert_eq!(target(&Caller::Admin, "", true).unwrap().tenant, None);
        let own = target(&acme, "", false).unwrap().tenant;
        assert_eq!(own.as_ref().map(Tenant::as_str), Some("acme"));
        assert!(target(&Caller::Admin, "", false).is_err());
    }

    #[test]
    fn faults_are_named_with_their_field() {
        let asked = ImportedAddress {
            recipient: "ann".into(),
            scope: WireScope::List.into(),
            reason: 99,
            note: "x".repeat(201),
            expires_at: Some(prost_types::Timestamp::default()),
            ..ImportedAddress::default()
        };
        let target = target(&Caller::Admin, "", true).unwrap();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let refused = suppression(asked, &target, now).unwrap_err();
        for field in ["recipient", "list", "reason", "note", "expires_at"] {
            let named = format!("{field}: ");
            assert!(refused.to_string().contains(&named), "{refused}");
        }
    }

    #[test]
    fn a_whole_domain_is_suppressed_only_on_purpose() {
        let target = target(&Caller::Admin, "", true).unwrap();
        let check = |recipient: &str, reason| {
            let asked = ImportedAddress {
                recipient: recipient.into(),
                reason: api::reason_to_wire(reason).into(),
                ..ImportedAddress::default()
            };
            suppression(asked, &target, Timestamp::UNIX_EPOCH).map_err(|error| error.to_string())
        };
        let domain = check("*@B\u{fc}cher.example", SuppressionReason::Manual).unwrap();
        let name = "xn--bcher-kva.example".parse().unwrap();
        assert_eq!(domain.recipient_key, RecipientKey::of_domain(&name));
        let bounced = check("*@b.example", SuppressionReason::HardBounce).unwrap_err();
        assert!(bounced.contains("is a whole domain"), "{bounced}");
        for broken in ["@b.example", "b.example"] {
            let refused = check(broken, SuppressionReason::Manual).unwrap_err();
            assert!(refused.contains("write *@b.example"), "{refused}");
        }
    }
}
