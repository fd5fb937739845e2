//! Aggregates the data for one status response, by tenant, domain and provider.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::internal::{HeldJob, HeldMail, LimitedMail, ProviderTraffic, Traffic, WorkerAnswer};
use api::v1::Limit;
use bytes::Bytes;
use model::{Class, Domain, Provider, Tenant, Timestamp};
use prost::Message as _;
use routing::Route;
use throttle::Scope;

use crate::job::duplicates::Wait;
use crate::metrics::DeliveryMetrics;
use crate::settle::traffic::{Counts, Key, LastAttempts};
use crate::site::Site;

/// The rows in one part of a response. Keeps a part far below the 1 MB limit of a NATS message,
/// however long the names are.
const ROWS: usize = 1000;
/// The established domains that are reported for a provider. Those with the most waiting mail are added first.
const MAX_ESTABLISHED: usize = 8;

#[derive(Default)]
pub(super) struct Survey {
    rows: HashMap<(Tenant, Domain), Row>,
    /// The provider of each domain.
    domain_providers: HashMap<Domain, Provider>,
    /// The route of the site at which each domain's jobs wait.
    awaited_routes: HashMap<Domain, Arc<Route>>,
    providers: HashMap<Provider, ProviderRow>,
    /// The last failure of each domain whose provider is unknown.
    unrouted: Vec<(Domain, String)>,
}

#[derive(Default)]
struct Row {
    /// The number of jobs in progress, and since when the oldest waits, by class and whether they were attempted.
    held: HashMap<(Class, bool, String), (u64, Timestamp)>,
    /// The attempts of the last minute, by provider.
    counts: Vec<(Option<Provider>, Counts)>,
}

/// Totals over a provider's sites. `limit` comes from the site with the most waiting jobs.
#[derive(Default)]
struct ProviderRow {
    waiting: u64,
    connections: u32,
    max_site_waiting: u64,
    limit: (Limit, String),
    /// That site's daily warm-up caps, for transactional and for bulk mail.
    warm_up_per_day: [u64; 2],
    last: LastAttempts,
    limited_mail: Vec<LimitedMail>,
    established_domains: Vec<String>,
}

impl Survey {
    pub(super) fn add_site(&mut self, site: &Site, limit: (Limit, String)) {
        let provider = site.provider();
        let mut waiting = 0;
        site.inspect(|active| {
            let domain = active.job.destination();
            waiting += 1;
            if !self.domain_providers.contains_key(domain) {
                self.domain_providers.insert(domain.clone(), provider.clone());
                self.awaited_routes.insert(domain.clone(), Arc::clone(&site.route));
            }
        });
        let connections = site.connections();
        let row = self.providers.entry(provider.clone()).or_default();
        row.waiting += waiting;
        row.connections += connections;
        if waiting > row.max_site_waiting {
            row.max_site_waiting = waiting;
            row.limit = limit;
            let per_day = |class| site.warm_up_per_day(class).unwrap_or_default();
            row.warm_up_per_day = [Class::Transactional, Class::Bulk].map(per_day);
        } else if row.limit.0 == Limit::Unspecified && limit.0 == Limit::SilentServer {
            // All jobs of the site may be in the middle of being sent.
            row.limit = limit;
        }
    }

    /// Adds a tenant scope whose mail is held back by the scope's own limit.
    pub(super) fn add_limited_mail(&mut self, scope: Scope, (limit, value): (Limit, String)) {
        if let Scope::Tenant { provider, tenant, mail } = scope {
            let tenant = tenant.to_string();
            let detail = match limit {
                Limit::Paused => format!("{mail}, paused after refusals, {value}"),
                _ => format!("{mail}, {value}"),
            };
            let row = self.providers.entry(provider).or_default();
            row.limited_mail.push(LimitedMail { tenant, detail });
        }
    }

    /// Counts a job in progress as waiting, even if it is being sent: a server may hang for long.
    pub(super) fn add_job(&mut self, mail: &(Tenant, Domain), wait: &Wait) {
        let Wait { class, was_attempted, since, ref campaign } = *wait;
        let row = self.rows.entry(mail.clone()).or_default();
        let (jobs, oldest) =
            row.held.entry((class, was_attempted, campaign.clone())).or_insert((0, since));
        *jobs += 1;
        *oldest = since.min(*oldest);
    }

    pub(super) fn add_counts(&mut self, (tenant, domain, provider): Key, counts: Counts) {
        self.rows.entry((tenant, domain)).or_default().counts.push((provider, counts));
    }

    /// Records why the last attempt for `domain` failed before its provider was known.
    pub(super) fn add_unrouted(&mut self, domain: Domain, last: LastAttempts) {
        self.unrouted.extend(last.failure.map(|failure| (domain, failure.text)));
    }

    /// Drops the rows of all other domains.
    pub(super) fn keep(&mut self, domains: &HashSet<Domain>) {
        self.rows.retain(|(_, domain), _| domains.contains(domain));
        self.domain_providers.retain(|domain, _| domains.contains(domain));
    }

    /// The domains that have a row.
    pub(super) fn domains(&self) -> Vec<Domain> {
        let domains: HashSet<&Domain> = self.rows.keys().map(|(_, domain)| domain).collect();
        domains.into_iter().cloned().collect()
    }

    /// The route of the site at which jobs for `domain` wait, if any do.
    pub(super) fn awaited_route(&self, domain: &Domain) -> Option<&Arc<Route>> {
        self.awaited_routes.get(domain)
    }

    pub(super) fn provider_of(&self, domain: &Domain) -> Option<Provider> {
        self.domain_providers.get(domain).cloned()
    }

    /// Records the provider of `domain`, and how its last attempts ended.
    pub(super) fn add_attempts(&mut self, domain: Domain, provider: Provider, last: LastAttempts) {
        let row = self.providers.entry(provider.clone()).or_default();
        row.last.delivered_at = row.last.delivered_at.max(last.delivered_at);
        let failures = row.last.failure.take().into_iter().chain(last.failure);
        row.last.failure = failures.max_by_key(|failure| failure.at);
        self.domain_providers.insert(domain, provider);
    }

    /// Records that `provider` runs `domain` itself, or has accepted mail for it.
    pub(super) fn add_established(&mut self, domain: &Domain, provider: &Provider) {
        let domains = &mut self.providers.entry(provider.clone()).or_default().established_domains;
        if domains.len() < MAX_ESTABLISHED && !domains.iter().any(|it| it == domain.as_str()) {
            domains.push(domain.to_string());
        }
    }

    /// The encoded response, in parts that each fit into a NATS message.
    pub(super) fn into_parts(self, jobs: Vec<HeldJob>, metrics: &DeliveryMetrics) -> Vec<Bytes> {
        let with_rows = self.domains().into_iter().collect::<HashSet<Domain>>();
        let others = self.domain_providers.iter().filter(|(domain, _)| !with_rows.contains(domain));
        let others = others.map(|(domain, provider)| Traffic {
            domain: domain.to_string(),
            provider: provider.to_string(),
            ..Traffic::default()
        });
        let unrouted = self.unrouted.iter().map(|(domain, failure)| Traffic {
            domain: domain.to_string(),
            failure: failure.clone(),
            ..Traffic::default()
        });
        let traffic = self.rows.iter().flat_map(|row| self.traffic(row));
        let traffic: Vec<Traffic> = traffic.chain(others).chain(unrouted).collect();
        let providers: Vec<ProviderTraffic> =
            self.providers.iter().map(|row| provider_row(row, metrics)).collect();
        let traffic = traffic
            .chunks(ROWS)
            .map(|rows| WorkerAnswer { traffic: rows.to_vec(), ..WorkerAnswer::default() });
        let providers = providers
            .chunks(ROWS)
            .map(|rows| WorkerAnswer { providers: rows.to_vec(), ..WorkerAnswer::default() });
        let jobs = WorkerAnswer { jobs, ..WorkerAnswer::default() };
        let parts = traffic.chain(providers).chain([jobs]);
        parts.map(|part| part.encode_to_vec().into()).collect()
    }

    /// One entry for each provider that attempts went to, and one for the jobs in progress.
    fn traffic(&self, ((tenant, domain), row): (&(Tenant, Domain), &Row)) -> Vec<Traffic> {
        let provider = self.domain_providers.get(domain);
        let held =
            row.held.iter().map(|((class, was_attempted, campaign), (jobs, oldest))| HeldMail {
                campaign: campaign.clone(),
                was_attempted: *was_attempted,
                class: api::class_to_wire(*class).into(),
                jobs: *jobs,
                oldest: Some(api::timestamp_to_wire(*oldest)),
            });
        let mail = Traffic {
            tenant: tenant.to_string(),
            domain: domain.to_string(),
            provider: provider.map(ToString::to_string).unwrap_or_default(),
            ..Traffic::default()
        };
        let attempts = row.counts.iter().map(|(provider, counts)| Traffic {
            attempted_at: provider.as_ref().map(ToString::to_string).unwrap_or_default(),
            sent: counts.sent,
            deferred: counts.deferred,
            bounced: counts.bounced,
            ..mail.clone()
        });
        let held = (!row.held.is_empty()).then(|| Traffic { held: held.collect(), ..mail.clone() });
        attempts.chain(held).collect()
    }
}

fn provider_row(
    (provider, row): (&Provider, &ProviderRow),
    metrics: &DeliveryMetrics,
) -> ProviderTraffic {
    let failure = row.last.failure.as_ref();
    let last_failure = failure.filter(|failure| Some(failure.at) > row.last.delivered_at);
    let silence = last_failure.and_then(|failure| Some((failure.silence?, failure.text.clone())));
    let (limit, detail) = match (row.limit.0, silence) {
        (Limit::Unspecified | Limit::CircuitBreaker, Some(silence)) if row.connections == 0 => {
            silence
        }
        _ => row.limit.clone(),
    };
    let label = metrics.label(provider);
    ProviderTraffic {
        provider: provider.to_string(),
        label: label.to_owned(),
        // Omitted for unknown providers, because anybody can run one.
        established_domains: if label == telemetry::OTHER {
            Vec::new()
        } else {
            row.established_domains.clone()
        },
        waiting: row.waiting,
        connections: row.connections,
        limit: limit.into(),
        detail,
        delivered_at: row.last.delivered_at.map(api::timestamp_to_wire),
        failed_at: failure.map(|failure| api::timestamp_to_wire(failure.at)),
        failure: failure.map_or_else(String::new, |failure| failure.text.clone()),
        warm_up_per_day: row.warm_up_per_day[0],
        warm_up_bulk_per_day: row.warm_up_per_day[1],
        limited_mail: row.limited_mail.clone(),
        is_unreachable: failure.is_some_and(|failure| failure.is_unreachable),
    }
}
