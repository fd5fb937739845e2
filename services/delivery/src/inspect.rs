//! Serves ingest's status requests for this worker: what waits, what was sent in the last minute,
//! and what limits it.
//!
//! Read-only. Each ingest process polls every ten seconds for its metrics, and more often for
//! `postrider top`.

pub(crate) mod limits;
pub(crate) mod runnable;
pub(crate) mod site_counts;
mod survey;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::internal::{HeldJob, WorkerAnswer, WorkerQuestion};
use api::v1::Limit;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use model::{Domain, JobId, Provider};
use prost::Message as _;
use queue::{Members, Queue};
use routing::Routing;
use throttle::Bottleneck;

use self::runnable::Runnable;
use self::survey::Survey;
use crate::connect::waits::{Awaited, Wait};
use crate::job::duplicates::Duplicates;
use crate::pull::intake::Intake;
use crate::settle::traffic::Traffic;
use crate::site::Site;
use crate::site::session_count::ConnectLimit;
use crate::sites::Sites;
use crate::sources::Sources;

/// The concurrency of provider lookups, and how long they may delay a response.
const MAX_LOOKUPS: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(400);
/// The delay before resubscribing after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// A server that has not responded for this long is reported as the bottleneck of its mail.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// The worker state that status responses are built from.
pub(crate) struct Inspection {
    sites: Sites,
    sources: Arc<Sources>,
    duplicates: Duplicates,
    routing: Arc<Routing>,
    traffic: Arc<Traffic>,
    runnable: Runnable,
}

impl Inspection {
    /// Inspects the jobs that pass through `intake`.
    pub(crate) fn of(intake: &Intake, runnable: Runnable) -> Self {
        Self {
            sites: intake.sites.clone(),
            sources: Arc::clone(&intake.sources),
            duplicates: intake.duplicates.clone(),
            routing: Arc::clone(&intake.routing),
            traffic: Arc::clone(&intake.settler.traffic),
            runnable,
        }
    }

    /// Serves status requests until `shutdown`.
    pub(crate) async fn answer(self, queue: Queue, members: Arc<Members>) {
        loop {
            let answer = |question| self.answer_one(question);
            let ended = queue.serve_queries(Arc::clone(&members), answer).await;
            tracing::debug!(?ended, "questions of ingest not received, trying again");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn answer_one(&self, question: Bytes) -> Vec<Bytes> {
        let question = WorkerQuestion::decode(question).unwrap_or_default();
        if let Some(request) = &question.limits {
            return vec![self.list_limits(&request.provider).await.encode_to_vec().into()];
        }
        if !question.reset_provider.is_empty() {
            self.sites.limiter().reset(&Provider::new(&question.reset_provider)).await;
            return vec![WorkerAnswer::default().encode_to_vec().into()];
        }
        if let Some(jobs) = question.runnable {
            self.runnable.set(jobs);
        }
        let names = question.domains.iter();
        let asked: Vec<Domain> = names.filter_map(|name| name.parse().ok()).collect();
        self.look_up(&asked).await;
        let mut survey = Survey::default();
        for site in self.sites.all() {
            survey.add_site(&site, limit(&self.sites, &site));
        }
        for (scope, bottleneck) in self.sites.limiter().tenant_scopes.bottlenecks() {
            survey.add_limited_mail(scope, limits::describe(bottleneck));
        }
        self.duplicates.inspect(|mail, wait| survey.add_job(mail, wait));
        for (key, counts) in self.traffic.last_minute() {
            survey.add_counts(key, counts);
        }
        if !question.traffic {
            survey.keep(&asked.iter().cloned().collect());
        }
        for domain in asked.into_iter().chain(survey.domains()) {
            self.add_domain(&mut survey, domain);
        }
        survey.into_parts(self.active_jobs(&question.job_ids), self.sites.metrics())
    }

    /// The limits of the provider `name`, or of all if it is empty.
    async fn list_limits(&self, name: &str) -> WorkerAnswer {
        let only = (!name.is_empty()).then(|| Provider::new(name));
        let limits = self.sites.limiter().list(only.as_ref());
        let provider = match only {
            Some(only) if !limits.learned.is_empty() => Some(only),
            Some(only) => self.provider_named(only).await,
            None => None,
        };
        WorkerAnswer {
            limits: Some(limits),
            provider: provider.as_ref().map(Provider::to_string).unwrap_or_default(),
            ..WorkerAnswer::default()
        }
    }

    /// The provider with this `name`, or else the provider of the domain with this name.
    async fn provider_named(&self, name: Provider) -> Option<Provider> {
        let sites = self.sites.all();
        let mut sources = sites.iter().flat_map(|site| &site.sources);
        if self.sites.limiter().knows(&name) || sources.any(|source| source.path.provider == name) {
            return Some(name);
        }
        // A provider is named after its hosts, which often serve a parent domain.
        let domain: Domain = name.as_str().parse().ok()?;
        let domains: Vec<Domain> = domain.ancestors().collect();
        self.look_up(&domains).await;
        let provider = |domain| Some(self.routing.last_route(domain)?.provider().clone());
        if domains.iter().any(|domain| provider(domain).as_ref() == Some(&name)) {
            return Some(name);
        }
        provider(&domain)
    }

    /// Resolves the providers of `domains`, within `LOOKUP_TIMEOUT`. A new worker has no route for
    /// a domain until it pulls a job for it.
    async fn look_up(&self, domains: &[Domain]) {
        let looking = stream::iter(domains).for_each_concurrent(MAX_LOOKUPS, async |domain| {
            if self.routing.last_route(domain).is_none() {
                // Intake reports the error when it routes a job for this domain.
                let _ = self.routing.resolve(domain).await;
            }
        });
        let _ = tokio::time::timeout(LOOKUP_TIMEOUT, looking).await;
    }

    /// Adds the provider of `domain`, if it is known, and its last attempts.
    fn add_domain(&self, survey: &mut Survey, domain: Domain) {
        let last = self.traffic.last_attempts(&domain).unwrap_or_default();
        let relay = || self.sources.pools().relay_of(&domain);
        let routed = || Some(self.routing.last_route(&domain)?.provider().clone());
        let provider = survey.provider_of(&domain).or_else(relay).or_else(routed);
        let failed = || last.failure.as_ref()?.provider.clone();
        match provider.or_else(failed) {
            Some(provider) => {
                // The current route proves nothing: the domain's owner can change it at any time.
                let is_established = match survey.awaited_route(&domain) {
                    Some(route) => last.is_established(&domain, route.mx_hosts()),
                    None => last.unreachable_provider.as_ref() == Some(&provider),
                };
                if is_established {
                    survey.add_established(&domain, &provider);
                }
                survey.add_attempts(domain, provider, last);
            }
            None => survey.add_unrouted(domain, last),
        }
    }

    /// The jobs among `ids` that wait at a site or are being sent.
    fn active_jobs(&self, ids: &[String]) -> Vec<HeldJob> {
        let ids = ids.iter().filter_map(|id| id.parse().ok());
        let ids: HashSet<JobId> = ids.collect();
        let mut jobs: Vec<HeldJob> = Vec::new();
        for site in self.sites.all().iter().filter(|_| !ids.is_empty()) {
            let waiting = site.waiting() as u64;
            let pace = site.jobs_per_second();
            let (limit, detail) = limit(&self.sites, site);
            site.inspect(|job| {
                if ids.contains(&job.job.id) {
                    jobs.push(HeldJob {
                        job_id: job.job.id.to_string(),
                        is_sending: false,
                        waiting,
                        pace,
                        expires_at: Some(api::timestamp_to_wire(job.job.expires_at)),
                        limit: limit.into(),
                        detail: detail.clone(),
                    });
                }
            });
        }
        let sending = ids.iter().filter(|id| self.duplicates.is_sending(**id) == Some(true));
        jobs.extend(sending.map(|id| HeldJob {
            job_id: id.to_string(),
            is_sending: true,
            ..HeldJob::default()
        }));
        jobs
    }
}

/// Why the first source of `site` does not work.
fn outage(site: &Site) -> Option<String> {
    let active_source = &site.sources.first()?.active_source;
    Some(format!("{}: {}", active_source.name(), active_source.outage()?.0))
}

/// The limit that holds back a site, and its configured value.
pub(crate) fn limit(sites: &Sites, site: &Site) -> (Limit, String) {
    // A warm source takes the overflow from sources in warm-up, so its limit is the one to report.
    let working = site.sources.iter().filter(|source| source.active_source.works());
    let Some(source) = working.min_by_key(|source| source.is_warming_up()) else {
        return (Limit::Source, outage(site).unwrap_or_default());
    };
    if let Some(silence) = silence(sites, site) {
        return silence;
    }
    let connections = || (Limit::Connections, site.max_connections().to_string());
    match (site.connect_limit(), sites.bottleneck(source)) {
        (_, Some(pause @ Bottleneck::Pause(_))) => limits::describe(pause),
        (Some(ConnectLimit::CircuitBreaker), _) => (Limit::CircuitBreaker, String::new()),
        (Some(ConnectLimit::AllInUse), None) | (_, Some(Bottleneck::Connections(_))) => {
            connections()
        }
        (_, Some(bottleneck)) => limits::describe(bottleneck),
        (None, None) => (Limit::Unspecified, String::new()),
    }
}

/// The limit to report for a site whose server is unresponsive, before any attempt has timed out.
fn silence(sites: &Sites, site: &Site) -> Option<(Limit, String)> {
    if site.is_stalled() {
        let detail = "no reply to the messages that are being sent";
        return Some((Limit::SilentServer, detail.to_owned()));
    }
    let working = site.sources.iter().filter(|source| source.active_source.works());
    let waits = working.filter_map(|source| sites.waits().longest(&source.path));
    let wait = waits.max_by_key(Wait::time)?;
    if site.connections() > 0 || wait.time() < SILENT_AFTER {
        return None;
    }
    let (limit, missing) = match wait.awaited {
        Awaited::Connection => (Limit::NoConnection, "answer"),
        Awaited::Greeting => (Limit::SilentServer, "greeting"),
    };
    let host = &wait.host;
    let seconds = wait.time().as_secs();
    Some((limit, format!("no {missing} from {host} for {seconds}s")))
}
