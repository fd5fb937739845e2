//! Adds, changes and lists tenants in the directory.
//!
//! A tenant also exists if it has an API key or an SMTP network in the configuration, or a domain.

mod removal;
pub(crate) mod tracking;

use std::collections::BTreeMap;
use std::sync::Arc;

use access::keys::Keys;
use access::refusal::violations::status;
use api::v1;
use model::{
    Clock, DirectoryRecord, Quotas, Tenant, TenantRecord, api_key_prefix, domain_prefix,
    tenant_key, tenant_prefix,
};
use records::{Directory, Record};
use tonic::{Code, Status};

pub(crate) use self::removal::Remover;
use crate::answer::change::{check_revision, not_changed, unreadable};
use crate::answer::page::Page;

/// Changes tenants and their API keys in the directory.
#[derive(Clone)]
pub(crate) struct Tenants {
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Tenants {
    /// Adds a tenant, unless it was added before.
    pub(crate) async fn add(
        &self,
        name: &Tenant,
        change: impl FnOnce(&mut TenantRecord),
    ) -> Result<v1::Tenant, Status> {
        if self.directory.get(&tenant_key(name)).is_none() {
            self.store(name, change, None).await?;
            tracing::info!(tenant = %name, "tenant added");
        }
        self.show(name)
    }

    /// Changes the settings of a tenant if it is still at the revision that was `read`.
    pub(crate) async fn change(
        &self,
        name: &Tenant,
        change: impl FnOnce(&mut TenantRecord),
        read: u64,
    ) -> Result<v1::Tenant, Status> {
        self.check_exists(name)?;
        let revision = self.directory.get(&tenant_key(name));
        let revision = revision.map(|record| record.revision);
        check_revision(name, read, revision.unwrap_or_default())?;
        let set = self.store(name, change, revision).await?;
        let (quotas, without_bounce_mail) = (set.quotas, set.without_bounce_mail);
        tracing::info!(tenant = %name, ?quotas, without_bounce_mail, set.without_subjects, set.keep_content, ?set.tracking, set.links_are_blocked, "settings of a tenant changed");
        self.show(name)
    }

    /// Checks that a tenant is still at the revision that was `read`, and can be removed. If it has
    /// keys or domains, `with_everything` must be set.
    pub(crate) fn check_removable(
        &self,
        name: &Tenant,
        with_everything: bool,
        read: u64,
    ) -> Result<(), Status> {
        self.check_exists(name)?;
        let own = self.directory.get(&tenant_key(name));
        check_revision(name, read, own.map_or(0, |own| own.revision))?;
        self.check_not_configured(name)?;
        let has_more = self.directory.has_any(&api_key_prefix(Some(name)))
            || self.directory.has_any(&domain_prefix(Some(name)));
        if has_more && !with_everything {
            return Err(self.has_more(name));
        }
        Ok(())
    }

    /// One tenant, or all, with their keys and domains, sorted by name.
    pub(crate) fn list(&self, only: Option<&Tenant>) -> Vec<v1::Tenant> {
        let mut tenants: BTreeMap<String, v1::Tenant> = BTreeMap::new();
        for key in self.keys.configured() {
            let tenant = tenants.entry(key.tenant.to_string()).or_default();
            tenant.keys.push(key.name.to_string());
        }
        for (key, record) in self.directory.list("") {
            let mut parts = key.splitn(3, '.');
            // The other kinds of record, such as limits, are not named after a tenant.
            let (Some(kind @ ("domain" | "key" | "tenant")), Some(name)) =
                (parts.next(), parts.next())
            else {
                continue;
            };
            let tenant = tenants.entry(name.to_owned()).or_default();
            match (kind, parts.next()) {
                ("domain", Some(domain)) => tenant.domains.push(domain.to_owned()),
                ("key", Some(key)) => tenant.keys.push(key.to_owned()),
                ("tenant", None) => describe(tenant, &record),
                _ => {}
            }
        }
        let named = tenants.into_iter().map(|(name, tenant)| v1::Tenant { name, ..tenant });
        let is_asked = |tenant: &v1::Tenant| only.is_none_or(|only| only.as_str() == tenant.name);
        named.filter(is_asked).collect()
    }

    /// A page of that list, and the token of the next page.
    pub(crate) fn page(
        &self,
        only: Option<&Tenant>,
        size: i32,
        token: &str,
    ) -> Result<(Vec<v1::Tenant>, String), Status> {
        let prefix = tenant_prefix();
        let page = Page::check(&prefix, size, token)?;
        let known = self.list(only).into_iter();
        let known = known.map(|tenant| (format!("{prefix}{}", tenant.name), tenant));
        Ok(page.of(known, |tenant| tenant))
    }

    /// Refuses an unknown tenant, which is usually a typo.
    pub(crate) fn check_exists(&self, name: &Tenant) -> Result<(), Status> {
        let is_known = self.directory.get(&tenant_key(name)).is_some()
            || self.directory.has_any(&domain_prefix(Some(name)))
            || self.directory.has_any(&api_key_prefix(Some(name)))
            || self.configured_keys(name).next().is_some()
            || self.keys.has_network(name);
        if is_known {
            return Ok(());
        }
        let problem =
            format!("tenant: there is no tenant {name}; add it with: postrider tenant add {name}");
        Err(status(Code::NotFound, "TENANT_NOT_FOUND", &problem))
    }

    fn show(&self, name: &Tenant) -> Result<v1::Tenant, Status> {
        let found = self.list(Some(name)).pop();
        found.ok_or_else(|| unreadable(&tenant_key(name), "is gone"))
    }

    /// Applies `change` to the record of a tenant, stores it, and returns it.
    async fn store(
        &self,
        name: &Tenant,
        change: impl FnOnce(&mut TenantRecord),
        based_on: Option<u64>,
    ) -> Result<TenantRecord, Status> {
        let key = tenant_key(name);
        let known = self.directory.get(&key).and_then(|record| record.value.ok());
        let mut record = match known.as_deref() {
            Some(DirectoryRecord::Tenant(known)) => known.clone(),
            _ => TenantRecord {
                name: name.clone(),
                added_at: self.clock.now(),
                quotas: Quotas::default(),
                keep_content: false,
                without_bounce_mail: false,
                without_subjects: false,
                counted_tags: Vec::new(),
                tracking: model::TrackingSettings::default(),
                links_are_blocked: false,
            },
        };
        change(&mut record);
        let stored =
            self.directory.put(&key, &DirectoryRecord::Tenant(record.clone()), based_on).await;
        stored.map_err(|error| not_changed(name, &error))?;
        Ok(record)
    }

    fn configured_keys(&self, tenant: &Tenant) -> impl Iterator<Item = &Arc<model::ApiKey>> {
        let keys = self.keys.configured().iter();
        keys.filter(move |key| key.tenant == *tenant)
    }

    /// Refuses to remove a tenant that is in the configuration, because it would reappear.
    fn check_not_configured(&self, name: &Tenant) -> Result<(), Status> {
        let has_key = self.configured_keys(name).next().is_some();
        if !has_key && !self.keys.has_network(name) {
            return Ok(());
        }
        let keys = if has_key { "ingest.api_keys" } else { "ingest.smtp.networks" };
        let problem = format!(
            "the tenant {name} is in the configuration; remove it from {keys}, restart every ingest, and try again"
        );
        Err(status(Code::FailedPrecondition, "TENANT_CONFIGURED", &problem))
    }

    fn has_more(&self, name: &Tenant) -> Status {
        let tenant = self.list(Some(name)).pop().unwrap_or_default();
        let problem = format!(
            "the tenant {name} still has {}; remove these first, or all at once with: postrider tenant remove {name} \
             --with-everything",
            belongings(&tenant)
        );
        status(Code::FailedPrecondition, "TENANT_NOT_EMPTY", &problem)
    }
}

/// Lists what a removal would delete: "2 domains (a.example, b.example) and 1 API key (website)".
fn belongings(tenant: &v1::Tenant) -> String {
    const MAX_NAMES: usize = 5;
    let some = |count: &[String], thing: &str| {
        let plural = if count.len() == 1 { "" } else { "s" };
        let more = if count.len() > MAX_NAMES { ", ..." } else { "" };
        let names = count[..count.len().min(MAX_NAMES)].join(", ");
        let number = count.len();
        (number > 0).then(|| format!("{number} {thing}{plural} ({names}{more})"))
    };
    let parts = [some(&tenant.domains, "domain"), some(&tenant.keys, "API key")];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    parts.join(" and ")
}

/// Copies the fields of `record` into `tenant`.
fn describe(tenant: &mut v1::Tenant, record: &Record<DirectoryRecord>) {
    tenant.revision = record.revision;
    if let Ok(DirectoryRecord::Tenant(known)) = record.value.as_deref() {
        tenant.added_at = Some(api::timestamp_to_wire(known.added_at));
        tenant.quotas = Some(api::quotas_to_wire(&known.quotas));
        tenant.keep_content = known.keep_content;
        tenant.without_bounce_mail = known.without_bounce_mail;
        tenant.without_subjects = known.without_subjects;
        tenant.counted_tags.clone_from(&known.counted_tags);
        tenant.tracking = Some(api::tracking_to_wire(&known.tracking));
        tenant.links_are_blocked = known.links_are_blocked;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_names_what_it_would_remove() {
        let names = |count: usize| (0..count).map(|number| format!("n{number}")).collect();
        let tenant = |domains, keys| v1::Tenant {
            domains: names(domains),
            keys: names(keys),
            ..v1::Tenant::default()
        };
        assert_eq!(belongings(&tenant(0, 1)), "1 API key (n0)");
        assert_eq!(
            belongings(&tenant(6, 2)),
            "6 domains (n0, n1, n2, n3, n4, ...) and 2 API keys (n0, n1)"
        );
    }
}
