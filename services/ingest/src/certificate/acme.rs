//! Obtains and renews certificates by ACME, and stores them as records (ADR 82).
//!
//! Invariants: certificates are ordered only for the installation's own names, and for tracking hosts of verified
//! domains whose CNAME points here. A client's handshake never triggers an order. A tenant's name never delays the
//! installation's own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::internal::{AcmeAccount, IssuedCertificate};
use model::{Clock, DirectoryRecord, Problem, Tenant, Timestamp, domain_prefix};
use records::problems::kinds::CERTIFICATE_NOT_ISSUED;
use records::problems::words::{sentence, time};
use records::{Derived, Directory, Problems, Records};
use routing::Answer;
use runtime::Tasks;
use signing::Sealer;
use tokio::time::Instant;

use super::Certificate;
use super::backoff::{Budget, IssuanceFailure, RenewalRound, RetryState};
use super::issued::LeafCertificate;
use super::order::{self, PemKeyPair};

/// How often the certificates are compared with the names that need one.
const TICK: Duration = Duration::from_secs(5);
/// The record key of the ACME account, and the associated data of its encrypted private key.
const ACCOUNT: &str = "account";
/// The maximum number of names that are no longer in use but keep their certificate until it expires, for links in old
/// mail.
const MAX_FORMER_NAMES: usize = 1000;

/// Host names, each with its tenant if it is a tracking host.
type Names = BTreeMap<String, Option<Tenant>>;

/// The dependencies of the ACME client.
pub(crate) struct Deps {
    /// The URL of the CA's ACME directory.
    pub(crate) directory_url: String,
    /// The name of the API.
    pub(crate) hostname: String,
    /// The host of the unsubscribe page.
    pub(crate) unsubscribe_host: Option<String>,
    /// The host of tracked links, which the CNAME records of tracking hosts name.
    pub(crate) tracking_host: Option<String>,
    pub(crate) certificate: Arc<Certificate>,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) dns: Arc<routing::Records>,
    pub(crate) clock: Arc<dyn Clock>,
}

struct AcmeManager {
    deps: Deps,
    own_names: Arc<Names>,
    tracking_hosts: Derived<DirectoryRecord, Names>,
    accounts: Directory<AcmeAccount>,
    stored: Directory<IssuedCertificate>,
    problems: Problems,
}

/// Loads the stored certificates, and keeps all of them valid in `tasks`.
pub(crate) async fn start(deps: Deps, records: &Records, tasks: &Tasks) {
    let own = [Some(&deps.hostname), deps.unsubscribe_host.as_ref(), deps.tracking_host.as_ref()];
    let own_names = Arc::new(own.into_iter().flatten().map(|name| (name.clone(), None)).collect());
    let acme = Arc::new(AcmeManager {
        own_names,
        tracking_hosts: Derived::new(records.follow().await, tracking_hosts),
        accounts: records.follow().await,
        stored: records.follow().await,
        problems: records.problems().clone(),
        deps,
    });
    acme.load();
    tasks.spawn_until_shutdown(
        "renew certificates",
        Arc::clone(&acme).renew_forever(|acme| Arc::clone(&acme.own_names)),
    );
    if acme.deps.tracking_host.is_some() {
        let renewal = Arc::clone(&acme).renew_forever(|acme| acme.tracking_hosts.get());
        tasks.spawn_until_shutdown("renew the certificates of tracking hosts", renewal);
    }
    tasks.spawn_until_shutdown("remove former certificates", acme.sweep());
}

/// The tracking hosts of the domains that were verified. One that is degraded still has links in delivered mail.
fn tracking_hosts(directory: &Directory<DirectoryRecord>) -> Names {
    let hosts = directory.list(&domain_prefix(None)).into_iter().filter_map(|(_, record)| {
        let record = record.value.ok()?;
        let domain = record.domain().filter(|domain| domain.state.was_verified())?;
        Some((domain.tracking_host()?, Some(domain.tenant.clone())))
    });
    hosts.collect()
}

impl AcmeManager {
    fn load(&self) {
        let issued = &self.deps.certificate.issued;
        issued.hostname.get_or_init(|| self.deps.hostname.clone());
        for (name, record) in self.stored.list("") {
            let Ok(record) = record.value else { continue };
            match self.open(&name, &record) {
                Ok(leaf) => drop(issued.leaves.write().insert(name, leaf)),
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        name,
                        error,
                        "stored certificate cannot be used, ordering another"
                    );
                }
            }
        }
    }

    fn open(&self, name: &str, record: &IssuedCertificate) -> anyhow::Result<LeafCertificate> {
        let key = self.deps.sealer.open(&record.sealed_key, &place(name))?;
        let mut leaf = LeafCertificate::read(&record.chain, &key)?;
        // The CA has changed, for example from a staging CA to production.
        if record.authority != self.deps.directory_url {
            leaf.renew_at = Timestamp::MIN;
        }
        Ok(leaf)
    }

    /// Keeps the certificates of the `wanted` names valid, forever.
    async fn renew_forever(self: Arc<Self>, wanted: fn(&Self) -> Arc<Names>) {
        let mut setbacks = BTreeMap::<String, RetryState>::new();
        let mut budget = Budget::default();
        let reporter = self.problems.reporter();
        loop {
            let names = wanted(&self);
            setbacks.retain(|name, _| names.contains_key(name));
            let mut round = RenewalRound::default();
            let mut in_turn = Vec::from_iter(names.iter());
            // A tenant's time budget may not cover all its names, so those that have waited longest go first.
            in_turn.sort_by_key(|(name, _)| setbacks.get(name.as_str()).map(|it| it.next_try));
            for (name, tenant) in in_turn {
                let must_wait = setbacks.get(name).is_some_and(|it| it.next_try > Instant::now());
                let is_due = self.deps.certificate.issued.is_due(name, self.deps.clock.now());
                if must_wait || !is_due || !round.has_time_for(tenant.as_ref()) {
                    continue;
                }
                let earlier = setbacks.remove(name);
                let began = Instant::now();
                if let Err(obstacle) = self.obtain(name, tenant.as_ref(), &mut budget).await {
                    log(name, tenant.as_ref(), &obstacle, earlier.as_ref());
                    setbacks.insert(name.clone(), RetryState::after(earlier, obstacle));
                }
                round.charge(tenant.as_ref(), began.elapsed());
            }
            reporter.set(names.iter().filter_map(|(name, tenant)| {
                self.problem(name, tenant.as_ref(), &setbacks.get(name)?.obstacle)
            }));
            tokio::time::sleep(TICK).await;
        }
    }

    /// The problem to report for a name whose certificate could not be obtained.
    fn problem(
        &self,
        name: &str,
        tenant: Option<&Tenant>,
        obstacle: &IssuanceFailure,
    ) -> Option<Problem> {
        let end = self.deps.certificate.issued.leaves.read().get(name).map(|leaf| leaf.expires_at);
        let (cause, remedy) = obstacle.explain(tenant, end)?;
        let end = end.filter(|end| *end > self.deps.clock.now());
        let summary = match end {
            Some(end) => format!(
                "The certificate of {name} ends at {}, and is not renewed: {cause}",
                time(end)
            ),
            None => format!("{name} has no valid certificate: {cause}"),
        };
        let problem = CERTIFICATE_NOT_ISSUED.about(name, sentence(&summary)).remedy(remedy);
        Some(match (tenant, end) {
            (Some(tenant), _) => problem.of(tenant.clone()),
            (None, Some(_)) => problem,
            (None, None) => problem.critical(),
        })
    }

    async fn obtain(
        &self,
        name: &str,
        tenant: Option<&Tenant>,
        budget: &mut Budget,
    ) -> Result<(), IssuanceFailure> {
        let leads_here = match tenant {
            Some(_) => self.is_alias(name).await,
            None => self.may_have_address(name).await,
        };
        if !leads_here {
            return Err(IssuanceFailure::NoRecord);
        }
        if tenant.is_some_and(|tenant| !budget.admit(tenant)) {
            return Err(IssuanceFailure::NoTurn);
        }
        self.order(name).await.map_err(IssuanceFailure::Failed)
    }

    async fn is_alias(&self, name: &str) -> bool {
        match (self.deps.dns.cname(name).await, &self.deps.tracking_host) {
            (Answer::Found(targets), Some(own)) => targets.contains(own),
            _ => false,
        }
    }

    /// Whether `name` may resolve. The service can start before the operator has published the name, and CAs allow few
    /// failed validations.
    async fn may_have_address(&self, name: &str) -> bool {
        let answers = tokio::join!(self.deps.dns.ipv4(name), self.deps.dns.ipv6(name));
        !matches!(answers, (Answer::Missing, Answer::Missing))
    }

    async fn order(&self, name: &str) -> anyhow::Result<()> {
        let issued = &self.deps.certificate.issued;
        let account = order::account(&self.deps.directory_url, self.account_key().await?).await?;
        let pair = order::certificate(&account, name, issued).await?;
        let leaf = LeafCertificate::read(&pair.chain, pair.key.as_bytes())?;
        let renew_at = leaf.renew_at;
        let expires_at = leaf.expires_at;
        issued.leaves.write().insert(name.to_owned(), leaf);
        tracing::info!(name, %expires_at, "certificate issued");
        if let Err(error) = self.store(name, pair).await {
            let error = format!("{error:#}");
            tracing::warn!(name, error, "certificate not stored, a restart orders another");
        }
        ensure!(
            renew_at > self.deps.clock.now(),
            "the new certificate ends at {expires_at} already; check the clock"
        );
        Ok(())
    }

    async fn account_key(&self) -> anyhow::Result<Vec<u8>> {
        let sealer = &self.deps.sealer;
        let new = sealer.seal(&order::new_account_key()?, &place(ACCOUNT))?;
        let keep_or_create = |stored: Option<&AcmeAccount>| {
            let usable = stored.filter(|account| sealer.has_sealed(&account.sealed_key)).cloned();
            anyhow::Ok(usable.unwrap_or_else(|| AcmeAccount { sealed_key: new.clone().into() }))
        };
        let account = self.accounts.update(ACCOUNT, keep_or_create).await;
        let account = account.context("store the account")??;
        Ok(sealer.open(&account.sealed_key, &place(ACCOUNT))?)
    }

    async fn store(&self, name: &str, pair: PemKeyPair) -> anyhow::Result<()> {
        let record = IssuedCertificate {
            chain: pair.chain,
            sealed_key: self.deps.sealer.seal(pair.key.as_bytes(), &place(name))?.into(),
            authority: self.deps.directory_url.clone(),
        };
        self.stored.set(name, &record).await?;
        Ok(())
    }

    /// Removes the certificates of names that are no longer wanted, forever.
    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            for name in self.obsolete_names() {
                self.deps.certificate.issued.leaves.write().remove(&name);
                if let Some(record) = self.stored.get(&name)
                    && let Err(error) = self.stored.remove(&name, record.revision).await
                {
                    tracing::debug!(name, %error, "former certificate not removed");
                }
            }
        }
    }

    /// The names that are no longer in use, and whose certificates have expired or exceed the limit.
    fn obsolete_names(&self) -> BTreeSet<String> {
        let hosts = self.tracking_hosts.get();
        let now = self.deps.clock.now();
        let is_wanted =
            |name: &String| self.own_names.contains_key(name) || hosts.contains_key(name);
        let leaves = self.deps.certificate.issued.leaves.read();
        let mut former = Vec::from_iter(leaves.iter().filter(|(name, _)| !is_wanted(name)));
        former.sort_by_key(|(_, leaf)| Reverse(leaf.expires_at));
        let valid = former.partition_point(|(_, leaf)| leaf.expires_at > now);
        former.into_iter().skip(valid.min(MAX_FORMER_NAMES)).map(|(name, _)| name.clone()).collect()
    }
}

/// The associated data of a sealed key.
fn place(name: &str) -> String {
    format!("acme {name}")
}

fn log(
    name: &str,
    tenant: Option<&Tenant>,
    obstacle: &IssuanceFailure,
    earlier: Option<&RetryState>,
) {
    match obstacle {
        IssuanceFailure::Failed(error) => {
            let error = format!("{error:#}");
            tracing::warn!(name, error, "certificate not issued, trying again later");
        }
        IssuanceFailure::NoRecord if tenant.is_none() && earlier.is_none() => {
            tracing::info!(
                name,
                "host name has no address in DNS yet, its certificate waits for that"
            );
        }
        IssuanceFailure::NoRecord | IssuanceFailure::NoTurn => {}
    }
}

#[cfg(test)]
mod tests {
    use model::{DomainState, SendingDomain, domain_key};

    use super::*;

    #[test]
    fn only_a_verified_domain_can_cause_an_order() {
        let tenant: Tenant = "acme".parse().unwrap();
        let domain = |name: &str, state, label: Option<&str>| {
            let domain = SendingDomain {
                state,
                tracking_label: label.map(|label| label.parse().unwrap()),
                ..SendingDomain::new(tenant.clone(), name.parse().unwrap(), Timestamp::UNIX_EPOCH)
            };
            (domain_key(&tenant, &domain.name), DirectoryRecord::Domain(domain))
        };
        let directory = Directory::fixed([
            domain("verified.example", DomainState::Verified, Some("links")),
            domain("pending.example", DomainState::Pending, Some("links")),
            domain("plain.example", DomainState::Verified, None),
        ]);
        let expected = Names::from([("links.verified.example".to_owned(), Some(tenant.clone()))]);
        assert_eq!(tracking_hosts(&directory), expected);
    }
}
