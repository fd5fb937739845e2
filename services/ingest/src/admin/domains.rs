//! Adds, finds and removes sending domains in the directory.

use std::sync::Arc;

use api::v1;
use futures_util::future::join_all;
use model::{
    Clock, DirectoryRecord, Domain, DomainState, KeyStage, SendingDomain, Tenant, domain_key,
    domain_prefix,
};
use queue::{ChangeError, Directory, EventRecorder, Record};
use routing::Records;
use runtime::Tasks;
use signing::Sealer;
use tonic::{Code, Status};

use super::change::{check_revision, not_changed, unreadable};
use super::check::check;
use super::page::Page;
use super::progress::after_check;
use super::records::records;
use super::{Caller, Publishing};
use crate::violations::status;

/// The most domains that a tenant adds by itself: every process has all of them in memory, and asks DNS for their records.
const MOST: usize = 1000;

/// Changes the domains in the directory.
pub(crate) struct Domains {
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) sealer: Option<Arc<Sealer>>,
    pub(crate) publishing: Option<Publishing>,
    pub(crate) dns: Arc<Records>,
    pub(crate) events: EventRecorder,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tasks: Tasks,
}

/// A domain as it stands in the directory.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) domain: SendingDomain,
    pub(crate) revision: u64,
}

impl Found {
    /// The same, unless it was changed since `revision`; 0 is whatever it is.
    pub(crate) fn at(self, revision: u64) -> Result<Self, Status> {
        check_revision(&self.domain.name, revision, self.revision)?;
        Ok(self)
    }
}

impl Domains {
    /// Adds a domain with new keys, unless the tenant has it already.
    pub(crate) async fn add(
        &self,
        caller: &Caller,
        tenant: &Tenant,
        name: &Domain,
    ) -> Result<v1::SendingDomain, Status> {
        let key = domain_key(tenant, name);
        if let Some(record) = self.directory.get(&key) {
            return Ok(self.show(&found(&key, record)?));
        }
        let known = self.directory.list(&domain_prefix(Some(tenant))).len();
        check_most(caller, known)?;
        let now = self.clock.now();
        let domain = SendingDomain {
            tenant: tenant.clone(),
            name: name.clone(),
            added_at: now,
            state: DomainState::Pending,
            since: now,
            faults: Vec::new(),
            keys: self.new_keys(tenant, name, KeyStage::Active).await?,
        };
        match self.store(&domain, None).await {
            Ok(found) => {
                tracing::info!(%tenant, domain = %name, "sending domain added");
                Ok(self.show(&found))
            }
            // Where somebody else was quicker, the keys in the directory count.
            Err(error) => Err(not_changed(name, &error)),
        }
    }

    /// The tenant's domain, or that of the one tenant that has it.
    pub(crate) fn find(&self, tenant: Option<&Tenant>, name: &Domain) -> Result<Found, Status> {
        let mut known: Vec<(String, Record<DirectoryRecord>)> = match tenant {
            Some(tenant) => {
                let key = domain_key(tenant, name);
                let record = self.directory.get(&key);
                record.map(|record| (key, record)).into_iter().collect()
            }
            None => {
                let mut all = self.directory.list(&domain_prefix(None));
                let is_it = |key: &str| key.splitn(3, '.').nth(2) == Some(name.as_str());
                all.retain(|(key, _)| is_it(key));
                all
            }
        };
        if known.len() > 1 {
            let problem = format!("tenant: several tenants have {name}; name one with --tenant");
            return Err(status(Code::InvalidArgument, "SEVERAL_TENANTS", &problem));
        }
        let Some((key, record)) = known.pop() else {
            let problem = format!(
                "name: there is no domain {name}; add it with: postrider domain add {name}"
            );
            return Err(status(Code::NotFound, "DOMAIN_NOT_FOUND", &problem));
        };
        found(&key, record)
    }

    /// The domains of one tenant, or of all, but for those that cannot be read.
    pub(crate) fn list(&self, tenant: Option<&Tenant>) -> Vec<Found> {
        let records = self.directory.list(&domain_prefix(tenant)).into_iter();
        records
            .filter_map(|(key, record)| found(&key, record).ok())
            .collect()
    }

    /// A page of the domains of one tenant, or of all, as clients see them, and the token of the next page.
    pub(crate) fn page(
        &self,
        tenant: Option<&Tenant>,
        size: i32,
        token: &str,
    ) -> Result<(Vec<v1::SendingDomain>, String), Status> {
        let page = Page::check(&domain_prefix(tenant), size, token)?;
        let with_key = |found: Found| {
            let key = domain_key(&found.domain.tenant, &found.domain.name);
            (key, found)
        };
        let known = self.list(tenant).into_iter().map(with_key);
        Ok(page.of(known, |found| self.show(&found)))
    }

    /// Asks DNS for the domain's records, and takes in what follows from that.
    pub(crate) async fn verify(&self, found: &Found) -> Result<v1::SendingDomain, Status> {
        self.prepared()?;
        let Found { domain, revision } = found;
        let expected = records(domain, self.publishing.as_ref());
        let checks = expected
            .into_iter()
            .map(|record| check(&*self.dns, domain.name.as_str(), record));
        let checked = join_all(checks).await;
        let now = after_check(domain, &checked, self.clock.now());
        let mut current = found.clone();
        if now != *domain {
            match self.store(&now, Some(*revision)).await {
                Ok(stored) => {
                    current = stored;
                    self.tell(domain, &now).await;
                }
                // The regular check was quicker, and saw the same.
                Err(ChangeError::Outdated) => current.domain = now,
                Err(error) => return Err(not_changed(&domain.name, &error)),
            }
        }
        Ok(v1::SendingDomain {
            records: checked,
            ..self.show(&current)
        })
    }

    /// Tells what has changed of a domain.
    async fn tell(&self, before: &SendingDomain, now: &SendingDomain) {
        let (tenant, domain) = (&now.tenant, &now.name);
        if before.keys_at(KeyStage::Next).next().is_some()
            && now.keys_at(KeyStage::Next).next().is_none()
        {
            tracing::info!(%tenant, %domain, "new DKIM keys seen in DNS, signing with them");
        }
        if before.state == now.state {
            return;
        }
        match now.state {
            DomainState::Pending => {}
            DomainState::Verified => tracing::info!(%tenant, %domain, "sending domain verified"),
            DomainState::Degraded => {
                let faults = now.faults.join("; ");
                tracing::warn!(%tenant, %domain, faults, "sending domain degraded, its DNS records need attention");
            }
        }
        if let Some(event) = api::encode_domain_event(now)
            && let Err(error) = self.events.record(event).await
        {
            tracing::warn!(%error, "event of a sending domain not recorded");
        }
    }

    /// Makes new keys for a domain, unless such wait for their records already that can sign.
    pub(crate) async fn rotate(&self, found: &Found) -> Result<v1::SendingDomain, Status> {
        let sealer = self.prepared()?;
        let mut domain = found.domain.clone();
        domain
            .keys
            .retain(|key| key.stage != KeyStage::Next || sealer.has_sealed(&key.sealed));
        if domain.keys_at(KeyStage::Next).next().is_some() {
            return Ok(self.show(found));
        }
        let (tenant, name) = (&found.domain.tenant, &found.domain.name);
        let keys = self.new_keys(tenant, name, KeyStage::Next).await?;
        domain.keys.extend(keys);
        match self.store(&domain, Some(found.revision)).await {
            Ok(stored) => {
                tracing::info!(%tenant, domain = %name, "new DKIM keys made, waiting for their DNS records");
                Ok(self.show(&stored))
            }
            Err(error) => Err(not_changed(name, &error)),
        }
    }

    /// Removes a domain.
    pub(crate) async fn remove(&self, found: &Found) -> Result<(), Status> {
        let Found { domain, revision } = found;
        let key = domain_key(&domain.tenant, &domain.name);
        match self.directory.remove(&key, *revision).await {
            Ok(()) => {
                tracing::info!(tenant = %domain.tenant, domain = %domain.name, "sending domain removed");
                Ok(())
            }
            Err(error) => Err(not_changed(&domain.name, &error)),
        }
    }

    /// Stores `domain` in the place of the one with the revision `based_on`.
    pub(crate) async fn store(
        &self,
        domain: &SendingDomain,
        based_on: Option<u64>,
    ) -> Result<Found, ChangeError> {
        let key = domain_key(&domain.tenant, &domain.name);
        let octets = api::encode_domain(domain);
        let revision = self.directory.put(&key, octets, based_on).await?;
        let domain = domain.clone();
        Ok(Found { domain, revision })
    }

    /// Tells at once where the mail of domains that were added would wait.
    pub(crate) fn check_secret(&self) {
        let known = self.list(None);
        let domains = known.iter().map(|found| &found.domain);
        if let Err(error) = signing::check_secret(domains, self.sealer.as_deref()) {
            tracing::error!(%error, "mail of sending domains would wait: set domains.secret_file to the secret of their DKIM keys");
        }
    }

    /// New keys for a domain, made where they hold up nobody.
    async fn new_keys(
        &self,
        tenant: &Tenant,
        name: &Domain,
        stage: KeyStage,
    ) -> Result<Vec<model::DkimKey>, Status> {
        let sealer = self.prepared()?;
        let (owner, domain, now) = (tenant.clone(), name.clone(), self.clock.now());
        let making = self.tasks.compute("make DKIM keys", move || {
            signing::generate(&owner, &domain, &sealer, stage, now)
        });
        let error = match making.await {
            Ok(Some(Ok(keys))) => return Ok(keys.into()),
            Ok(Some(Err(error))) => error.to_string(),
            Ok(None) => "the thread that makes them panicked".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::error!(%tenant, domain = %name, error, "DKIM keys not made");
        let problem = "DKIM keys could not be made; try again";
        Err(status(Code::Internal, "INTERNAL", problem))
    }

    /// What encrypts new keys, where the configuration has all that a domain needs.
    fn prepared(&self) -> Result<Arc<Sealer>, Status> {
        match (&self.sealer, &self.publishing) {
            (Some(sealer), Some(_)) => Ok(Arc::clone(sealer)),
            _ => Err(status(
                Code::FailedPrecondition,
                "DOMAINS_NOT_CONFIGURED",
                "domains cannot be added yet: set domains.spf_include, domains.return_path_host and domains.secret_file in the \
                 configuration of every process, and restart them",
            )),
        }
    }

    /// The domain as clients see it.
    pub(crate) fn show(&self, found: &Found) -> v1::SendingDomain {
        let Found { domain, revision } = found;
        v1::SendingDomain {
            tenant: domain.tenant.to_string(),
            name: domain.name.to_string(),
            revision: *revision,
            state: api::state_to_wire(domain.state).into(),
            since: Some(api::timestamp_to_wire(domain.since)),
            added_at: Some(api::timestamp_to_wire(domain.added_at)),
            records: records(domain, self.publishing.as_ref()),
            faults: domain.faults.clone(),
        }
    }
}

/// Refuses one more domain of a tenant that has so many, unless the administrator adds it.
fn check_most(caller: &Caller, known: usize) -> Result<(), Status> {
    if *caller == Caller::Admin || known < MOST {
        return Ok(());
    }
    let problem = format!(
        "the tenant has {known} domains, and its own keys can add at most {MOST}; remove some, or use the admin key"
    );
    Err(status(
        Code::FailedPrecondition,
        "TOO_MANY_DOMAINS",
        &problem,
    ))
}

fn found(key: &str, record: Record<DirectoryRecord>) -> Result<Found, Status> {
    let revision = record.revision;
    let value = record.value.map_err(|problem| unreadable(key, &problem))?;
    let domain = value.domain().cloned();
    let domain = domain.ok_or_else(|| unreadable(key, "is not a domain record"))?;
    Ok(Found { domain, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_administrator_may_exceed_the_domain_limit() {
        let acme = Caller::Tenant("acme".parse().unwrap());
        assert!(check_most(&acme, MOST - 1).is_ok());
        let refused = check_most(&acme, MOST).unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(check_most(&Caller::Admin, MOST).is_ok());
    }
}
