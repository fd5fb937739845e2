//! Decides how much mail a refusal is about, if it comes from a domain that a provider hosts for a customer
//! (docs/deliverability/blocks.md).
//!
//! Anybody can have domains on a provider's hosts, and write their refusals. So a few domains do not speak for the
//! provider's other domains, and one tenant's recipients do not speak for the other tenants.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::{Domain, Path, Tenant};
use tokio::time::Instant;

use crate::cache::{Cache, Expiry};

/// If this many domains report a rate limit, it counts as provider-wide.
const MIN_DOMAINS: usize = 3;
const MAX_PATHS: usize = 100_000;
/// How long domains are remembered after the path's last delivery, and after its last refusal.
const ACCEPTING_TTL: Duration = Duration::from_secs(3600);
const REFUSING_TTL: Duration = Duration::from_secs(900);
/// How long a tenant's last delivery or refusal counts.
const TENANT_TTL: Duration = Duration::from_secs(900);

/// The two tenants with the latest results of one kind, the latest first.
type LatestTenants = Vec<(Tenant, Instant)>;

/// The recent results of each path. One per worker.
pub(crate) struct HostedRefusals {
    /// A few registered domains that accept mail, and a few that report a rate limit.
    accepting: Cache<Path, Vec<String>>,
    refusing: Cache<Path, Vec<String>>,
    accepted_tenants: Cache<Path, LatestTenants>,
    refused_tenants: Cache<Path, LatestTenants>,
    /// The tenant of the worker's first job, and whether it has had another's since.
    first_tenant: OnceLock<Tenant>,
    is_shared: AtomicBool,
}

impl Default for HostedRefusals {
    fn default() -> Self {
        Self {
            accepting: Cache::new(MAX_PATHS, Expiry::TimeToLive(ACCEPTING_TTL)),
            refusing: Cache::new(MAX_PATHS, Expiry::TimeToLive(REFUSING_TTL)),
            accepted_tenants: Cache::new(MAX_PATHS, Expiry::TimeToLive(TENANT_TTL)),
            refused_tenants: Cache::new(MAX_PATHS, Expiry::TimeToLive(TENANT_TTL)),
            first_tenant: OnceLock::new(),
            is_shared: AtomicBool::default(),
        }
    }
}

impl HostedRefusals {
    pub(crate) fn record_job(&self, tenant: &Tenant) {
        if !tenant.is_operator() && self.first_tenant.get_or_init(|| tenant.clone()) != tenant {
            self.is_shared.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn record_delivery(&self, path: &Path, tenant: &Tenant, domain: &Domain) {
        add(&self.accepting, path, domain);
        add_tenant(&self.accepted_tenants, path, tenant);
    }

    /// Records a block reply to mail of `tenant`. Returns whether it may be about that tenant alone: the
    /// path accepts another tenant's mail, and has refused no other's.
    pub(super) fn record_tenant_refusal(&self, path: &Path, tenant: &Tenant) -> bool {
        add_tenant(&self.refused_tenants, path, tenant);
        has_other(&self.accepted_tenants, path, tenant)
            && !has_other(&self.refused_tenants, path, tenant)
    }

    /// The same for a rate-limit reply. Here idle tenants count, too: their next message would end a pause, but a
    /// lowered rate lasts for a day.
    pub(super) fn record_tenant_limit(&self, path: &Path, tenant: &Tenant) -> bool {
        add_tenant(&self.refused_tenants, path, tenant);
        self.is_shared.load(Ordering::Relaxed) && !has_other(&self.refused_tenants, path, tenant)
    }

    /// Records a rate-limit reply for a hosted `domain`. Returns whether the limit applies to other
    /// domains on `path`, too.
    pub(super) fn record_domain_refusal(&self, path: &Path, domain: &Domain) -> bool {
        let refusing = add(&self.refusing, path, domain);
        let accepting = self.accepting.get(path).unwrap_or_default();
        refusing.len() >= MIN_DOMAINS || accepting.iter().all(|one| refusing.contains(one))
    }
}

/// Adds `domain` to those of `path`, and returns them.
fn add(cache: &Cache<Path, Vec<String>>, path: &Path, domain: &Domain) -> Vec<String> {
    let domain = routing::registered_domain(domain);
    let mut domains = cache.get(path).unwrap_or_default();
    if domains.len() < MIN_DOMAINS && !domains.iter().any(|one| one == domain) {
        domains.push(domain.to_owned());
    }
    cache.insert(path.clone(), domains.clone());
    domains
}

fn has_other(cache: &Cache<Path, LatestTenants>, path: &Path, tenant: &Tenant) -> bool {
    let latest = cache.get(path).unwrap_or_default();
    latest.iter().any(|(other, at)| other != tenant && at.elapsed() < TENANT_TTL)
}

/// Ignores notices, because a tenant chooses the addresses of its contacts.
fn add_tenant(cache: &Cache<Path, LatestTenants>, path: &Path, tenant: &Tenant) {
    if tenant.is_operator() {
        return;
    }
    let other = cache.get(path).unwrap_or_default().into_iter().find(|(other, _)| other != tenant);
    let latest = [(tenant.clone(), Instant::now())].into_iter().chain(other);
    cache.insert(path.clone(), latest.collect());
}

#[cfg(test)]
mod tests {
    use model::Provider;

    use super::*;

    fn path() -> Path {
        Path { provider: Provider::new("google"), source: "eu-1".parse().unwrap() }
    }

    /// Whether each of the refusals is about the path, after deliveries to the `accepting` domains.
    fn is_about_path<const N: usize>(accepting: &[&str], refusing: [&str; N]) -> [bool; N] {
        let refusals = HostedRefusals::default();
        for domain in accepting {
            refusals.record_delivery(&path(), &"acme".parse().unwrap(), &domain.parse().unwrap());
        }
        refusing.map(|domain| refusals.record_domain_refusal(&path(), &domain.parse().unwrap()))
    }

    #[tokio::test(start_paused = true)]
    async fn one_tenant_does_not_speak_for_those_whose_mail_is_accepted() {
        let refusals = HostedRefusals::default();
        let [rival, acme]: [Tenant; 2] = ["rival", "acme"].map(|name| name.parse().unwrap());
        let accept = |tenant| refusals.record_delivery(&path(), tenant, &"a.com".parse().unwrap());
        accept(&rival);
        assert!(!refusals.record_tenant_refusal(&path(), &rival), "it is the only tenant");
        accept(&acme);
        (0..10).for_each(|_| accept(&rival));
        assert!(refusals.record_tenant_refusal(&path(), &rival));
        refusals.record_tenant_refusal(&path(), &Tenant::operator());
        assert!(
            refusals.record_tenant_refusal(&path(), &rival),
            "a notice is not another tenant's mail"
        );
        assert!(!refusals.record_tenant_refusal(&path(), &acme), "both are refused");
        for _ in 0..2 {
            tokio::time::advance(TENANT_TTL / 2).await;
            accept(&acme);
            refusals.record_tenant_refusal(&path(), &rival);
        }
        assert!(refusals.record_tenant_refusal(&path(), &rival), "the other refusal is old");
    }

    #[test]
    fn one_tenant_does_not_lower_the_rate_of_idle_ones() {
        let refusals = HostedRefusals::default();
        let [rival, acme]: [Tenant; 2] = ["rival", "acme"].map(|name| name.parse().unwrap());
        refusals.record_job(&rival);
        refusals.record_job(&Tenant::operator());
        assert!(!refusals.record_tenant_limit(&path(), &rival), "it is the only tenant");
        refusals.record_job(&acme);
        assert!(refusals.record_tenant_limit(&path(), &rival));
        assert!(!refusals.record_tenant_limit(&path(), &acme), "both are refused");
    }

    #[test]
    fn one_customer_does_not_speak_for_the_others() {
        let refusing = ["a.evil.com", "b.evil.com", "c.evil.com", "evil.com"];
        assert_eq!(is_about_path(&["evil.com", "gmail.com"], refusing), [false; 4]);
    }

    #[test]
    fn three_customers_do_and_so_do_all_that_get_mail() {
        let refusing = ["a.com", "b.com", "c.com"];
        assert_eq!(is_about_path(&["gmail.com"], refusing), [false, false, true]);
        assert_eq!(is_about_path(&["a.com", "b.com"], refusing), [false, true, true]);
        assert_eq!(is_about_path(&[], refusing), [true; 3]);
    }
}
