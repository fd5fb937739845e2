//! The steps that change an installation to what the file says.

use api::v1::{
    AddDomainRequest, AddTenantRequest, ApiKey, ChangeKeyRequest, CreateKeyRequest,
    RemoveDomainRequest, RemoveTenantRequest, RevokeKeyRequest, RotateDkimRequest, SendingDomain,
    SetReturnPathRequest, Tenant, Webhook,
};
use model::Timestamp;
use serde_json::{Value, json};
use tonic::Status;

use super::Secret;
use super::file::Installation;
use super::guard::GuardStep;
use super::limits::LimitStep;
use super::sources::SourceStep;
use super::tenant::{SettingChange, shown};
use super::tls::TlsStep;
use super::tracking::{self, TrackingStep};
use super::webhook::{self, WebhookStep};
use crate::client::api_client::ApiClient;

/// The current state of an installation.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) tenants: Vec<Tenant>,
    pub(super) domains: Vec<SendingDomain>,
    pub(super) keys: Vec<ApiKey>,
    pub(super) webhooks: Vec<Webhook>,
}

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    AddTenant(AddTenantRequest),
    Setting(String, Box<SettingChange>),
    AddDomain(AddDomainRequest),
    SetReturnPath(SetReturnPathRequest),
    RotateDkim(RotateDkimRequest),
    CreateKey(CreateKeyRequest),
    ChangeKey(ChangeKeyRequest),
    RevokeKey(RevokeKeyRequest),
    RemoveDomain(RemoveDomainRequest),
    RemoveTenant(RemoveTenantRequest),
    Guard(GuardStep),
    Limits(LimitStep),
    Tls(TlsStep),
    Sources(SourceStep),
    Tracking(TrackingStep),
    Webhook(WebhookStep),
}

/// The steps that add and change things, followed by those that remove things.
pub(super) fn difference(wanted: &Installation, known: &Known) -> Vec<Step> {
    let mut changes = Vec::new();
    for (tenant, wanted) in wanted {
        let name = tenant.to_string();
        let own = known.tenants.iter().find(|known| known.name == name);
        let (added, settings) = wanted.settings.difference(&name, own);
        changes.extend(added.map(Step::AddTenant));
        changes.extend(
            settings.into_iter().map(|change| Step::Setting(name.clone(), Box::new(change))),
        );
        for (name, domain) in &wanted.domains {
            let mut domains = known.domains.iter();
            match domains.find(|own| own.tenant == tenant.as_str() && own.name == name.as_str()) {
                Some(own) => changes.extend(domain.change(own)),
                None => changes.push(domain.add(tenant, name)),
            }
        }
        for key in wanted.keys.values() {
            let mut keys = known.keys.iter();
            let own = keys.find(|own| own.tenant == key.tenant && own.name == key.name);
            changes.extend(match own {
                Some(own) => changed(own, key).map(Step::ChangeKey),
                None => Some(Step::CreateKey(key.clone())),
            });
        }
    }
    changes.extend(webhook::difference(wanted, known).into_iter().map(Step::Webhook));
    changes.extend(tracking::difference(wanted, known).into_iter().map(Step::Tracking));
    changes.extend(surplus(wanted, known));
    changes
}

/// The steps that turn `own` into the desired key.
fn changed(own: &ApiKey, wanted: &CreateKeyRequest) -> Option<ChangeKeyRequest> {
    let is_same = own.scopes == wanted.scopes
        && own.networks == wanted.networks
        && own.expires_at == wanted.expires_at
        && (wanted.sha256.is_empty() || own.sha256 == wanted.sha256);
    (!is_same).then(|| {
        let wanted = wanted.clone();
        ChangeKeyRequest {
            tenant: wanted.tenant,
            name: wanted.name,
            scopes: wanted.scopes,
            networks: wanted.networks,
            expires_at: wanted.expires_at,
            sha256: wanted.sha256,
            revision: own.revision,
        }
    })
}

/// The steps that remove what is not in the file. Entries of the configuration stay.
fn surplus(wanted: &Installation, known: &Known) -> Vec<Step> {
    let wanted_of = |tenant: &str| {
        let mut tenants = wanted.iter();
        tenants.find_map(|(name, wanted)| (name.as_str() == tenant).then_some(wanted))
    };
    let keys = known.keys.iter().filter(|key| key.revision > 0);
    let keys = keys.filter(|key| {
        let wanted = wanted_of(&key.tenant);
        wanted.is_some_and(|wanted| !wanted.keys.keys().any(|name| name.as_str() == key.name))
    });
    let keys = keys.map(|key| {
        Step::RevokeKey(RevokeKeyRequest {
            tenant: key.tenant.clone(),
            name: key.name.clone(),
            revision: key.revision,
        })
    });
    let domains = known.domains.iter().filter(|domain| {
        let wanted = wanted_of(&domain.tenant);
        wanted.is_some_and(|wanted| !wanted.domains.keys().any(|name| name.as_str() == domain.name))
    });
    let domains = domains.map(|domain| {
        Step::RemoveDomain(RemoveDomainRequest {
            tenant: domain.tenant.clone(),
            name: domain.name.clone(),
            revision: domain.revision,
        })
    });
    let is_configured = |tenant: &Tenant| {
        let mut keys = known.keys.iter();
        keys.any(|key| key.tenant == tenant.name && key.revision == 0)
    };
    let tenants = known.tenants.iter();
    let tenants =
        tenants.filter(|tenant| wanted_of(&tenant.name).is_none() && !is_configured(tenant));
    let tenants = tenants.map(|tenant| {
        Step::RemoveTenant(RemoveTenantRequest {
            name: tenant.name.clone(),
            with_everything: true,
            revision: tenant.revision,
        })
    });
    keys.chain(domains).chain(tenants).collect()
}

impl Step {
    /// Whether the step removes something.
    pub(super) fn removes(&self) -> bool {
        match self {
            Self::Guard(step) => matches!(step, GuardStep::Remove(_)),
            Self::Limits(step) => matches!(step, LimitStep::Remove(_)),
            Self::Tls(step) => matches!(step, TlsStep::Remove(_)),
            Self::Sources(step) => step.removes(),
            Self::RevokeKey(_) | Self::RemoveDomain(_) | Self::RemoveTenant(_) => true,
            Self::Webhook(step) => step.removes(),
            Self::AddTenant(_)
            | Self::Setting(..)
            | Self::AddDomain(_)
            | Self::SetReturnPath(_)
            | Self::RotateDkim(_)
            | Self::Tracking(_)
            | Self::CreateKey(_)
            | Self::ChangeKey(_) => false,
        }
    }

    /// Whether it creates an API key that has expired by `now`, which the API refuses.
    pub(super) fn is_too_late(&self, now: Timestamp) -> bool {
        let Self::CreateKey(key) = self else {
            return false;
        };
        let end = key.expires_at.as_ref().and_then(api::timestamp_from_wire);
        end.is_some_and(|end| end <= now)
    }

    /// The step in a line, for people.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Guard(step) => step.text(),
            Self::Limits(step) => step.text(),
            Self::Tls(step) => step.text(),
            Self::Sources(step) => step.text(),
            Self::AddTenant(tenant) => {
                let quotas = tenant.quotas.map(|quotas| format!(": {}", shown(&quotas)));
                let bounce_mail = match tenant.without_bounce_mail {
                    true => "; bounce mail off",
                    false => "",
                };
                let quotas = quotas.unwrap_or_default();
                format!("+ tenant {}{quotas}{bounce_mail}", tenant.name)
            }
            Self::Setting(tenant, change) => {
                format!("~ {} of tenant {tenant}{}", change.label, change.detail)
            }
            Self::Tracking(step) => step.text(),
            Self::Webhook(step) => step.text(),
            Self::AddDomain(domain) => {
                format!("+ domain {} of tenant {}", domain.name, domain.tenant)
            }
            Self::SetReturnPath(SetReturnPathRequest { tenant, name, label, .. }) => {
                format!("~ return path of domain {name} of tenant {tenant}: {label}.{name}")
            }
            Self::RotateDkim(RotateDkimRequest { tenant, name, .. }) => {
                format!("~ DKIM keys of domain {name} of tenant {tenant}")
            }
            Self::CreateKey(key) => format!("+ API key {} of tenant {}", key.name, key.tenant),
            Self::ChangeKey(key) => format!("~ API key {} of tenant {}", key.name, key.tenant),
            Self::RevokeKey(key) => format!("- API key {} of tenant {}", key.name, key.tenant),
            Self::RemoveDomain(domain) => {
                let (name, tenant) = (&domain.name, &domain.tenant);
                format!("- domain {name} of tenant {tenant}, with its DKIM keys")
            }
            Self::RemoveTenant(tenant) => {
                format!(
                    "- tenant {}, with all its domains, API keys, suppressions and waiting mail",
                    tenant.name
                )
            }
        }
    }

    /// The step for programs.
    pub(super) fn json(&self) -> Value {
        match self {
            Self::Guard(step) => step.json(),
            Self::Limits(step) => step.json(),
            Self::Tls(step) => step.json(),
            Self::Sources(step) => step.json(),
            Self::Tracking(step) => step.json(),
            Self::Webhook(step) => step.json(),
            Self::AddTenant(tenant) => json!({ "change": "add", "tenant": tenant.name }),
            Self::Setting(tenant, change) => {
                json!({ "change": "change", "tenant": tenant, (change.json.0): change.json.1 })
            }
            Self::AddDomain(domain) => {
                json!({ "change": "add", "tenant": domain.tenant, "domain": domain.name })
            }
            Self::SetReturnPath(domain) => {
                json!({ "change": "change", "tenant": domain.tenant, "domain": domain.name, "return_path_label": domain.label })
            }
            Self::RotateDkim(domain) => {
                json!({ "change": "change", "tenant": domain.tenant, "domain": domain.name, "dkim": true })
            }
            Self::CreateKey(key) => {
                json!({ "change": "add", "tenant": key.tenant, "key": key.name })
            }
            Self::ChangeKey(key) => {
                json!({ "change": "change", "tenant": key.tenant, "key": key.name })
            }
            Self::RevokeKey(key) => {
                json!({ "change": "remove", "tenant": key.tenant, "key": key.name })
            }
            Self::RemoveDomain(domain) => {
                json!({ "change": "remove", "tenant": domain.tenant, "domain": domain.name })
            }
            Self::RemoveTenant(tenant) => json!({ "change": "remove", "tenant": tenant.name }),
        }
    }

    /// Runs the step. Returns the secret if it created one.
    pub(super) async fn make(self, client: &ApiClient) -> Result<Option<Secret>, Status> {
        let mut admin = client.admin();
        match self {
            Self::Guard(step) => step.make(client).await?,
            Self::Limits(step) => step.make(client).await?,
            Self::Tls(step) => step.make(client).await?,
            Self::Sources(step) => step.make(client).await?,
            Self::AddTenant(request) => admin.add_tenant(request).await.map(drop)?,
            Self::Setting(_, change) => admin.update_tenant(change.request).await.map(drop)?,
            Self::AddDomain(request) => admin.add_domain(request).await.map(drop)?,
            Self::SetReturnPath(request) => admin.set_return_path(request).await.map(drop)?,
            Self::RotateDkim(request) => admin.rotate_dkim(request).await.map(drop)?,
            Self::CreateKey(request) => {
                let created = admin.create_key(request).await?.into_inner();
                let (ApiKey { tenant, name, .. }, secret) =
                    (created.key.unwrap_or_default(), created.secret);
                let of = ("API key", "key");
                return Ok((!secret.is_empty()).then_some(Secret { of, tenant, name, secret }));
            }
            Self::Tracking(step) => step.make(client).await?,
            Self::Webhook(step) => return step.make(client).await,
            Self::ChangeKey(request) => admin.change_key(request).await.map(drop)?,
            Self::RevokeKey(request) => admin.revoke_key(request).await.map(drop)?,
            Self::RemoveDomain(request) => admin.remove_domain(request).await.map(drop)?,
            Self::RemoveTenant(request) => admin.remove_tenant(request).await.map(drop)?,
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;
    use super::*;

    const FILE: &str = r#"
        [[tenants]]
        name = "acme"
        domains = ["a.example", "B.example"]
        keys = [{ name = "website", scopes = ["send"] }, { name = "new" }]
        quotas = { messages_per_day = 5 }
        bounce_mail = false

        [[tenants]]
        name = "globex"
    "#;

    fn known() -> Known {
        let tenant = |name: &str| Tenant { name: name.into(), revision: 3, ..Tenant::default() };
        let domain = |name: &str| SendingDomain {
            tenant: "acme".into(),
            name: name.into(),
            revision: 7,
            ..SendingDomain::default()
        };
        let key = |tenant: &str, name: &str, revision| ApiKey {
            tenant: tenant.into(),
            name: name.into(),
            revision,
            ..ApiKey::default()
        };
        Known {
            tenants: vec![tenant("acme"), tenant("initech"), tenant("default")],
            domains: vec![domain("b.example"), domain("c.example")],
            keys: vec![
                key("acme", "old", 9),
                key("acme", "website", 8),
                key("default", "config-1", 0),
            ],
            ..Known::default()
        }
    }

    #[test]
    fn the_difference_is_what_is_missing_and_what_is_too_much() {
        let changes = difference(&parse(FILE, "".as_ref()).unwrap().tenants, &known());
        let lines: Vec<String> = changes.iter().map(Step::text).collect();
        assert_eq!(
            lines,
            [
                "~ quotas of tenant acme: messages_per_day 5, and no others",
                "~ bounce mail of tenant acme: off",
                "+ domain a.example of tenant acme",
                "+ API key new of tenant acme",
                "~ API key website of tenant acme",
                "+ tenant globex",
                "- API key old of tenant acme",
                "- domain c.example of tenant acme, with its DKIM keys",
                "- tenant initech, with all its domains, API keys, suppressions and waiting mail",
            ]
        );
        assert_eq!(changes.iter().filter(|change| change.removes()).count(), 3);
    }

    #[test]
    fn a_key_that_has_expired_comes_too_late() {
        let file =
            "[[tenants]]\nname = \"acme\"\nkeys = [{ name = \"new\", expires = 2027-06-30 }]";
        let changes = difference(&parse(file, "".as_ref()).unwrap().tenants, &known());
        let late = |now: &str| {
            let now = now.parse().unwrap();
            let late = changes.iter().filter(|change| change.is_too_late(now));
            late.map(Step::text).collect::<Vec<_>>()
        };
        assert_eq!(late("2027-06-29T23:59:59Z"), [""; 0]);
        let created = ["+ API key new of tenant acme"];
        assert_eq!(late("2027-06-30T00:00:00Z"), created);
    }
}
