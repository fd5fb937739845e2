//! Reads the selection of a request, and shows suspensions to the tenants that they affect.

use std::time::Duration;

use api::v1::{self, SuspendRequest, Suspension};
use model::{Domain, Order, Provider, Selection, Tenant};
use tonic::Status;

use crate::admin::Caller;
use crate::violations::Violations;

/// The longest suspension.
const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);
/// The longest name, reason or campaign: what is longer is a mistake.
const LONGEST_TEXT: usize = 500;

/// A suspension as it was asked for.
pub(super) struct Ordered {
    pub(super) selection: Selection,
    pub(super) duration: Duration,
    pub(super) by: String,
    pub(super) reason: String,
}

impl Ordered {
    pub(super) fn check(caller: &Caller, request: SuspendRequest) -> Result<Self, Status> {
        let selection = selection(caller, request.selection.unwrap_or_default())?;
        let mut violations = Violations::default();
        let duration = request
            .duration
            .and_then(|time| Duration::try_from(time).ok());
        let duration = duration.filter(|time| !time.is_zero() && *time <= LONGEST);
        if duration.is_none() {
            violations.add("duration", "is missing or out of range; give up to 30 days");
        }
        for (field, text) in [("by", &request.by), ("reason", &request.reason)] {
            if text.trim().is_empty() || text.len() > LONGEST_TEXT {
                let problem = "is missing or too long; others must be able to see who holds their mail back, and why";
                violations.add(field, problem);
            }
        }
        let duration = violations.finish(duration)?;
        Ok(Self {
            selection,
            duration,
            by: request.by,
            reason: request.reason,
        })
    }
}

/// The mail that a request selects: a tenant's own where a tenant calls.
pub(super) fn selection(caller: &Caller, wire: v1::Selection) -> Result<Selection, Status> {
    let tenant: Option<Tenant> = caller.tenant(&wire.tenant)?;
    let mut violations = Violations::default();
    let is_empty = [&wire.tenant, &wire.campaign, &wire.domain, &wire.provider]
        .iter()
        .all(|part| part.is_empty());
    if is_empty {
        let problem = "selects nothing; set tenant, campaign, domain or provider";
        violations.add("selection", problem);
    }
    if wire.campaign.len() > LONGEST_TEXT {
        violations.add("selection.campaign", "is longer than any campaign's name");
    }
    let domain = match wire.domain.as_str() {
        "" => None,
        name => violations.check("selection.domain", name.parse::<Domain>()),
    };
    let selection = Selection {
        tenant,
        campaign: Some(wire.campaign).filter(|campaign| !campaign.is_empty()),
        domain,
        provider: Some(wire.provider)
            .filter(|provider| !provider.is_empty())
            .map(|provider| Provider::new(&provider)),
    };
    Ok(violations.finish(Some(selection))?)
}

/// Whether an order may concern mail of `own`; of all where there is none.
pub(super) fn may_see(order: &Order, own: Option<&Tenant>) -> bool {
    let of = order.selection.tenant.as_ref();
    own.is_none() || of.is_none() || of == own
}

/// A suspension as `caller` may see it.
pub(super) fn suspension(order: &Order, caller: &Caller) -> Suspension {
    let is_told = *caller == Caller::Admin || order.selection.tenant.is_some();
    let told = |text: &String| match is_told {
        true => text.clone(),
        false => String::new(),
    };
    Suspension {
        selection: Some(api::selection_to_wire(&order.selection)),
        since: Some(api::timestamp_to_wire(order.at)),
        until: Some(api::timestamp_to_wire(order.until)),
        by: told(&order.by),
        reason: told(&order.reason),
        warning: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_selects_only_its_own_mail() {
        let acme = Caller::Tenant("acme".parse().unwrap());
        let campaign = v1::Selection {
            campaign: "spring".into(),
            ..v1::Selection::default()
        };
        let own = selection(&acme, campaign.clone()).unwrap();
        assert_eq!(own.tenant, "acme".parse().ok());
        assert_eq!(selection(&Caller::Admin, campaign).unwrap().tenant, None);
        let everything = selection(&acme, v1::Selection::default()).unwrap_err();
        assert!(
            everything.message().contains("selects nothing"),
            "{everything}"
        );
        let of_others = v1::Selection {
            tenant: "globex".into(),
            ..v1::Selection::default()
        };
        assert!(selection(&acme, of_others).is_err());
    }

    #[test]
    fn a_suspension_has_an_end_a_name_and_a_reason() {
        let request = SuspendRequest {
            selection: Some(v1::Selection {
                provider: "google".into(),
                ..v1::Selection::default()
            }),
            ..SuspendRequest::default()
        };
        let refused = Ordered::check(&Caller::Admin, request).err().unwrap();
        for field in ["duration: ", "by: ", "reason: "] {
            assert!(refused.message().contains(field), "{refused}");
        }
    }
}
