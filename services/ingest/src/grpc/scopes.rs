//! The scope that an API key needs for each method of the API.

use model::Scope;

/// The scopes that the method at `path` needs. An unlisted method needs all, so that no key gains
/// rights through an upgrade.
pub(crate) fn scopes_for(path: &str) -> &'static [Scope] {
    match path.strip_prefix("/postrider.v1.").unwrap_or(path) {
        "Submission/Submit"
        | "Submission/SubmitBatch"
        | "Submission/SubmitStream"
        | "Messages/Cancel"
        | "Operations/Suspend"
        | "Operations/Resume"
        | "Operations/Retry"
        | "Operations/CancelSelected"
        | "Suppressions/Add"
        | "Suppressions/Remove"
        | "Suppressions/Import" => &[Scope::Send],
        "Messages/Get"
        | "Messages/Watch"
        | "Log/Search"
        | "Log/Statistics"
        | "Log/GetUsage"
        | "Operations/Top"
        | "Operations/Explain"
        | "Operations/ListSuspensions"
        | "Suppressions/List"
        | "Suppressions/Why"
        | "Admin/GetDomain"
        | "Admin/ListDomains"
        | "Admin/ListTenants" => &[Scope::Read],
        "Admin/AddDomain"
        | "Admin/VerifyDomain"
        | "Admin/RotateDkim"
        | "Admin/SetReturnPath"
        | "Admin/RemoveDomain" => &[Scope::Domains],
        "Audit/ListEntries" => &[Scope::Read],
        "Erasure/Erase" => &[Scope::Erase],
        "Identity/WhoAmI" | "Identity/LogIn" => &[],
        "Admin/CreateKey" | "Admin/ChangeKey" | "Admin/ListKeys" | "Admin/RevokeKey" => {
            &[Scope::Keys]
        }
        "Webhooks/Add"
        | "Webhooks/Change"
        | "Webhooks/List"
        | "Webhooks/Remove"
        | "Webhooks/RotateSecret"
        | "Webhooks/SetEnabled"
        | "Webhooks/Test"
        | "Webhooks/Replay"
        | "Webhooks/ListAttempts"
        | "Admin/SetCountedTags"
        | "Admin/SetSubjects" => &[Scope::Webhooks],
        "Contents/GetContent" | "Contents/SetKeepContent" => &[Scope::Content],
        // These need the admin key, which the service checks itself.
        "Admin/AddTenant" | "Admin/SetQuotas" | "Admin/SetBounceMail" | "Admin/RemoveTenant" => &[],
        "Limits/ListLimits" | "Limits/SetLimits" | "Limits/RemoveLimits" => &[],
        "Sources/ListSources"
        | "Sources/SetSource"
        | "Sources/RemoveSource"
        | "Sources/CheckSource"
        | "WarmUps/ListWarmUps"
        | "WarmUps/SetWarmUp"
        | "WarmUps/StopWarmUp"
        | "Sources/ListPools"
        | "Sources/SetPool"
        | "Sources/RemovePool"
        | "Sources/SetPoolRules" => &[],
        _ => &Scope::ALL,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_method_has_its_scope() {
        let files = FileDescriptorSet::decode(api::DESCRIPTORS).unwrap().file;
        let ours = files.iter().filter(|file| file.package() == "postrider.v1");
        for service in ours.flat_map(|file| &file.service) {
            for method in &service.method {
                let path = format!("/postrider.v1.{}/{}", service.name(), method.name());
                let takes_all = scopes_for(&path) == Scope::ALL;
                assert!(!takes_all, "say in scopes.rs which scope {path} takes");
            }
        }
    }

    #[test]
    fn a_new_method_takes_every_scope() {
        assert_eq!(scopes_for("/postrider.v1.Admin/AddPlanet"), Scope::ALL);
    }
}
