//! Who may make each call of the API, and whether the audit trail records it.

use std::slice;

use model::Scope;

const PACKAGE: &str = "/postrider.v1.";

/// The keys that may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    /// Every valid key.
    Anyone,
    /// A tenant's key with this scope.
    Tenant(Scope),
    /// A tenant's key with this scope, or an admin key.
    Either(Scope),
    /// An admin key.
    Admin,
}

/// Whether the audit trail records a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recording {
    /// It submits mail, whose event `accepted` names the key. Or it changes no setting, and returns neither lists of
    /// recipients nor content.
    Never,
    /// An export, or a change that applications make for single messages or addresses. Beyond the tenant's budget, such
    /// calls are only counted.
    Frequent,
    /// Any other change, a login or a view of content. Beyond the tenant's budget, such calls are refused.
    Always,
}

impl Who {
    /// Whether an admin key may make the call.
    pub fn includes_admins(self) -> bool {
        !matches!(self, Self::Tenant(_))
    }

    /// The scopes that a tenant's key must have.
    pub fn scopes(&self) -> &[Scope] {
        match self {
            Self::Tenant(scope) | Self::Either(scope) => slice::from_ref(scope),
            Self::Anyone | Self::Admin => &[],
        }
    }
}

/// The rules for the call at `path`. `None` if the API has no such call.
#[rustfmt::skip]
pub fn rules(path: &str) -> Option<&'static (Who, Recording)> {
    use Recording::{Always, Frequent, Never};
    use Scope::{Content, Domains, Erase, Keys, Read, Send, Webhooks};
    use Who::{Admin, Anyone, Either, Tenant};

    Some(match path.strip_prefix(PACKAGE)?.split_once('/')? {
        ("Submission", "Submit" | "SubmitBatch" | "SubmitStream")                 => &(Tenant(Send), Never),
        ("Admin", "AddDomain" | "VerifyDomain" | "RotateDkim" | "SetReturnPath")  => &(Either(Domains), Always),
        ("Admin", "RemoveDomain")                                                 => &(Either(Domains), Always),
        ("Admin", "GetDomain" | "ListDomains" | "ListTenants")                    => &(Either(Read), Never),
        ("Admin", "AddTenant" | "RemoveTenant")                                   => &(Admin, Always),
        // The service checks the scope of each field.
        ("Admin", "UpdateTenant")                                                 => &(Anyone, Always),
        ("Admin", "CreateKey" | "ChangeKey" | "RevokeKey")                        => &(Either(Keys), Always),
        ("Admin", "ListKeys")                                                     => &(Either(Keys), Never),
        ("Audit", "ListEntries")                                                  => &(Either(Read), Never),
        ("Blocklists", "GetBlocklistStatus" | "CheckBlocklists")                  => &(Admin, Never),
        ("Contents", "GetContent")                                                => &(Either(Content), Always),
        ("DmarcReports", "GetDmarcSummary")                                       => &(Either(Read), Never),
        ("Erasure", "Erase")                                                      => &(Either(Erase), Always),
        ("Identity", "WhoAmI")                                                    => &(Anyone, Never),
        ("Identity", "LogIn" | "LogOut")                                          => &(Anyone, Always),
        ("Limits", "ListLimits")                                                  => &(Admin, Never),
        ("Limits", "SetLimits" | "RemoveLimits")                                  => &(Admin, Always),
        ("Log", "Search")                                                         => &(Either(Read), Frequent),
        ("Log", "Statistics" | "GetUsage")                                        => &(Either(Read), Never),
        ("Messages", "Get")                                                       => &(Either(Read), Never),
        ("Messages", "Cancel")                                                    => &(Tenant(Send), Frequent),
        ("Messages", "Watch")                                                     => &(Either(Read), Frequent),
        ("Operations", "Top" | "Explain" | "ListSuspensions")                     => &(Either(Read), Never),
        ("Operations", "Suspend" | "Resume" | "Retry" | "CancelSelected")         => &(Either(Send), Always),
        ("Reputation", "GetReputation")                                           => &(Either(Read), Never),
        ("Reputation", "ListGuardPolicies")                                       => &(Admin, Never),
        ("Reputation", "SetGuardPolicy" | "RemoveGuardPolicy")                    => &(Admin, Always),
        ("Sources", "ListSources" | "CheckSource" | "ListPools")                  => &(Admin, Never),
        ("Sources", "SetSource" | "RemoveSource" | "SetPool" | "RemovePool")      => &(Admin, Always),
        ("Sources", "SetPoolRules")                                               => &(Admin, Always),
        ("Suppressions", "Add" | "Remove")                                        => &(Either(Send), Frequent),
        ("Suppressions", "List")                                                  => &(Either(Read), Frequent),
        ("Suppressions", "Import")                                                => &(Either(Send), Always),
        ("Suppressions", "Why")                                                   => &(Either(Read), Never),
        ("Tls", "ListTlsExemptions")                                              => &(Admin, Never),
        ("Tls", "SetTlsExemption" | "RemoveTlsExemption")                         => &(Admin, Always),
        ("Tracking", "SetTrackingHost")                                           => &(Either(Domains), Always),
        ("Tracking", "SetOptOut")                                                 => &(Either(Send), Frequent),
        ("Tracking", "GetOptOut")                                                 => &(Either(Read), Never),
        ("WarmUps", "ListWarmUps")                                                => &(Admin, Never),
        ("WarmUps", "SetWarmUp" | "StopWarmUp")                                   => &(Admin, Always),
        ("Webhooks", "Add" | "Change" | "Remove" | "RotateSecret" | "SetEnabled") => &(Either(Webhooks), Always),
        ("Webhooks", "Test" | "Replay")                                           => &(Either(Webhooks), Always),
        ("Webhooks", "List" | "ListAttempts")                                     => &(Either(Webhooks), Never),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_public_call_has_its_rules() {
        let mut unlisted = Vec::new();
        for service in api::json::descriptors().services() {
            let paths = service.methods();
            let paths = paths.map(|method| format!("/{}/{}", service.full_name(), method.name()));
            unlisted.extend(paths.filter(|path| rules(path).is_none()));
        }
        assert!(unlisted.is_empty(), "add to access/calls.rs: {unlisted:?}");
    }
}
