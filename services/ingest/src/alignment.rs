//! Whether a message may come from the domains in its From field and of its sender, before it is accepted.

use std::collections::HashMap;

use model::{DirectoryRecord, Domain, Tenant, covering_domain, domain_prefix};
use queue::{Derived, Directory, Record};

use crate::config::{Config, UnverifiedDomains};
use crate::refusal::{Reason, Refusal};

/// Looks up the sending domains of tenants.
pub(crate) struct Alignment {
    directory: Directory<DirectoryRecord>,
    unverified: UnverifiedDomains,
    /// A domain that the program itself has added for a first try: whoever has no other has none.
    sample: Option<Domain>,
    /// The domains that are verified, each with a tenant that has it.
    verified: Derived<DirectoryRecord, HashMap<Domain, Tenant>>,
}

impl Alignment {
    /// Follows `directory`, which is loaded.
    pub(crate) fn new(directory: Directory<DirectoryRecord>, config: &Config) -> Self {
        Self {
            verified: Derived::new(directory.clone(), verified),
            directory,
            unverified: config.unverified_domains,
            sample: config.sample_domain.clone(),
        }
    }

    /// Refuses mail from `author` where that is not a verified domain of the tenant; answers a warning where it is accepted all
    /// the same.
    pub(crate) fn check(
        &self,
        tenant: &Tenant,
        author: &Domain,
    ) -> Result<Option<String>, Refusal> {
        let Some(problem) = self.problem(tenant, author) else {
            return Ok(None);
        };
        let must_be_verified = match self.unverified {
            UnverifiedDomains::Allow => false,
            UnverifiedDomains::Refuse => true,
            UnverifiedDomains::ByTenant => self.has_domains(tenant),
        };
        match must_be_verified || self.is_another_tenants(tenant, author) {
            true => Err(refused(&problem)),
            false => Ok(Some(format!(
                "receivers may refuse this message: {problem}"
            ))),
        }
    }

    /// Refuses another tenant's domain in the sender of the envelope.
    pub(crate) fn check_sender(&self, tenant: &Tenant, sender: &Domain) -> Result<(), Refusal> {
        if !self.is_another_tenants(tenant, sender) {
            return Ok(());
        }
        Err(Refusal::new(
            Reason::FromDomainUnverified,
            format!(
                "sender: the domain {sender} is another tenant's; use an address in a domain of your own, or leave the sender out"
            ),
        ))
    }

    /// Whether another tenant has verified `name`, or a domain above it. All tenants send from the same addresses, so that SPF would let
    /// one pass for another.
    fn is_another_tenants(&self, tenant: &Tenant, name: &Domain) -> bool {
        let verified = self.verified.get();
        let owner = name.ancestors().find_map(|name| verified.get(&name));
        owner.is_some_and(|owner| owner != tenant)
    }

    /// Why `author` is no verified domain of the tenant, and the command that helps.
    fn problem(&self, tenant: &Tenant, author: &Domain) -> Option<String> {
        let get = |key: &str| self.directory.get(key);
        let is_verified = |record: &Record<DirectoryRecord>| {
            let value = record.value.as_ref();
            value.is_ok_and(|record| record.is_verified_domain())
        };
        let Some((_, record)) = covering_domain(tenant, author, get, is_verified) else {
            let remedy = "put an address of yours into From, and this one into Reply-To";
            return Some(match self.is_another_tenants(tenant, author) {
                true => format!("the domain {author} is another tenant's; {remedy}"),
                false => format!(
                    "the domain {author} was not added; if it is yours, run: postrider domain add {author}; otherwise {remedy}"
                ),
            });
        };
        let Ok(value) = &record.value else {
            return Some(format!(
                "the record of {author} in the directory cannot be read; upgrade ingest"
            ));
        };
        let domain = value
            .domain()
            .filter(|domain| !domain.state.was_verified())?;
        let name = &domain.name;
        let fault = match &domain.faults[..] {
            [] => "its DNS records have not been found yet".to_owned(),
            [fault] => fault.clone(),
            [fault, rest @ ..] => format!("{fault}, and {} more", rest.len()),
        };
        Some(format!(
            "the domain {name} is not verified: {fault}; run: postrider domain verify {name}"
        ))
    }

    /// Whether the tenant has added a domain.
    fn has_domains(&self, tenant: &Tenant) -> bool {
        let prefix = domain_prefix(Some(tenant));
        match &self.sample {
            None => self.directory.has_any(&prefix),
            Some(sample) => {
                let mut keys = self.directory.list(&prefix).into_iter();
                keys.any(|(key, _)| key[prefix.len()..] != *sample.as_str())
            }
        }
    }
}

fn verified(directory: &Directory<DirectoryRecord>) -> HashMap<Domain, Tenant> {
    let records = directory.list(&domain_prefix(None)).into_iter();
    let verified = records.filter_map(|(_, record)| {
        let record = record.value.ok()?;
        let domain = record
            .domain()
            .filter(|domain| domain.state.was_verified())?;
        Some((domain.name.clone(), domain.tenant.clone()))
    });
    verified.collect()
}

fn refused(problem: &str) -> Refusal {
    Refusal::new(
        Reason::FromDomainUnverified,
        format!("From field: {problem}"),
    )
}
