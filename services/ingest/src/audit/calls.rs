//! Which calls the audit trail records.

use prost_reflect::MethodDescriptor;

const PACKAGE: &str = "/postrider.v1.";

/// How the audit trail treats a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recording {
    /// Not recorded: it submits mail, and the event `accepted` names its key.
    Submission,
    /// Not recorded: it changes nothing, and returns neither lists of recipients nor content.
    Read,
    /// An export, or a change that applications make for single messages or addresses. Beyond the tenant's budget, such
    /// calls are only counted.
    Frequent,
    /// Any other change, a login or a view of content. Beyond the tenant's budget, such calls are refused.
    Always,
}

/// How the call at `path` is treated. An unlisted call is always recorded.
pub(super) fn recording(path: &str) -> Recording {
    let call = path.strip_prefix(PACKAGE);
    call.map_or(Recording::Read, |call| {
        listed(call).unwrap_or(Recording::Always)
    })
}

#[rustfmt::skip]
fn listed(call: &str) -> Option<Recording> {
    Some(match call.split_once('/')? {
        ("Submission", _) => Recording::Submission,

        ("Admin", "GetDomain" | "ListDomains" | "ListTenants" | "ListKeys")
        | ("Audit", "ListEntries")
        | ("Identity", "WhoAmI")
        | ("Limits", "ListLimits")
        | ("Log", "Statistics" | "GetUsage")
        | ("Messages", "Get")
        | ("Operations", "Top" | "Explain" | "ListSuspensions")
        | ("Sources", "ListSources" | "ListPools" | "CheckSource")
        | ("Suppressions", "Why")
        | ("WarmUps", "ListWarmUps")
        | ("Webhooks", "List" | "ListAttempts") => Recording::Read,

        ("Log", "Search")
        | ("Messages", "Cancel" | "Watch")
        | ("Suppressions", "Add" | "Remove" | "List") => Recording::Frequent,

        ("Admin", "AddDomain" | "VerifyDomain" | "RotateDkim" | "SetReturnPath" | "RemoveDomain")
        | ("Admin", "AddTenant" | "SetQuotas" | "SetBounceMail" | "SetSubjects" | "RemoveTenant")
        | ("Admin", "CreateKey" | "ChangeKey" | "RevokeKey" | "SetCountedTags")
        | ("Contents", "GetContent" | "SetKeepContent")
        | ("Erasure", "Erase")
        | ("Identity", "LogIn")
        | ("Limits", "SetLimits" | "RemoveLimits")
        | ("Operations", "Suspend" | "Resume" | "Retry" | "CancelSelected")
        | ("Sources", "SetSource" | "RemoveSource" | "SetPool" | "RemovePool" | "SetPoolRules")
        | ("Suppressions", "Import")
        | ("WarmUps", "SetWarmUp" | "StopWarmUp")
        | ("Webhooks", "Add" | "Change" | "Remove" | "RotateSecret" | "SetEnabled" | "Test" | "Replay") => Recording::Always,

        _ => return None,
    })
}

/// The method at `path`, if the API has it.
pub(super) fn method(path: &str) -> Option<MethodDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    let service = api::json::descriptors().get_service_by_name(service)?;
    service.methods().find(|method| method.name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_public_call_is_classified() {
        let mut unlisted = Vec::new();
        for service in api::json::descriptors().services() {
            let calls = service
                .methods()
                .map(|method| format!("{}/{}", service.name(), method.name()));
            unlisted.extend(calls.filter(|call| listed(call).is_none()));
        }
        assert!(
            unlisted.is_empty(),
            "say in audit/calls.rs how these are recorded: {unlisted:?}"
        );
        assert_eq!(
            recording("/postrider.v1.Admin/AddPlanet"),
            Recording::Always
        );
    }
}
