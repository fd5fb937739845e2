//! Decides whether DANE applies to a domain, and whether its mail waits if the lookups fail (ADR 64).
//!
//! Invariants:
//!
//! - With `dane = "on"`, and for a domain that is known to have TLSA records, every failed lookup makes mail wait.
//! - With `auto`, other mail waits only if its domain is proven to be signed, and the resolvers pass the probe.

use std::sync::Arc;
use std::time::Duration;

use model::{Domain, Job, Permanence};
use routing::{ResolverFault, ResolverFeature, Route, RouteError, Routing};
use runtime::Tasks;
use telemetry::Metrics;
use tokio::sync::watch;
use tokio::time::Instant;

use super::tlsa_domains::TlsaDomains;
use crate::cache::{Cache, Expiry};
use crate::config::DaneMode;
use crate::metrics::tls::{DANE_ON, DNSSEC_MISSING};

/// The pause between two probes.
const PROBE_PAUSE: Duration = Duration::from_secs(10);
/// After a failure, a domain's lookups are skipped for this multiple of their duration, between
/// `MIN_SKIP` and `MAX_SKIP`. So few messages wait for an unresponsive name server.
const SKIP_FACTOR: u32 = 30;
const MIN_SKIP: Duration = Duration::from_secs(10);
const MAX_SKIP: Duration = Duration::from_secs(600);
const MAX_SKIPPED: usize = 20_000;

/// The result of resolving a domain's route with DNSSEC validation.
pub(super) enum Signed {
    /// The validated route.
    Route(Arc<Route>),
    /// DANE does not apply.
    No,
    /// The lookups have failed, and the mail need not wait for them.
    Unknown(RouteError),
}

pub(super) struct Dane {
    mode: DaneMode,
    routing: Arc<Routing>,
    known: Arc<TlsaDomains>,
    /// The result of the last probe, if one has ended.
    probed: watch::Sender<Option<Result<(), ResolverFeature>>>,
    /// The domains whose lookups have failed, and until when they are skipped.
    skipped: Cache<Domain, Instant>,
}

impl Dane {
    /// Starts to probe the resolvers.
    pub(super) fn start(
        mode: DaneMode,
        routing: &Arc<Routing>,
        known: TlsaDomains,
        metrics: &Metrics,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            mode,
            routing: Arc::clone(routing),
            known: Arc::new(known),
            probed: watch::Sender::new(None),
            skipped: Cache::new(MAX_SKIPPED, Expiry::Never),
        });
        this.observe(metrics);
        if mode != DaneMode::Off {
            tasks.spawn_until_shutdown("probe dnssec", Arc::clone(&this).keep_probing());
        }
        this
    }

    /// The DNSSEC-validated route of the job's domain. A permanent error comes from signed records.
    /// After any other error, the mail must be deferred.
    pub(super) async fn route(&self, job: &Job) -> Result<Signed, RouteError> {
        let domain = job.destination();
        // REQUIRETLS may need the signed names, so it is worth the wait.
        if self.mode == DaneMode::Off || !job.require_tls && self.is_skipped(domain) {
            return Ok(Signed::No);
        }
        let began = Instant::now();
        let found = tokio::select! {
            biased;
            found = self.routing.signed_route(domain) => found,
            () = self.until_skipped(domain), if !job.require_tls => return Ok(Signed::No),
        };
        let route = match found {
            Ok(route) => route,
            Err(error) => return Box::pin(self.failed(domain, error, began)).await,
        };
        if self.mode == DaneMode::Auto {
            self.known.learn(domain, route.as_ref()).await;
        }
        Ok(match route {
            Some(route) if self.is_strict(domain) => Signed::Route(route),
            Some(route) => Signed::Route(Arc::new(route.tentative())),
            None => Signed::No,
        })
    }

    fn is_strict(&self, domain: &Domain) -> bool {
        self.mode == DaneMode::On || self.known.contains(domain)
    }

    /// Whether DNSSEC lookups for `domain` are skipped, because they would only delay its mail.
    fn is_skipped(&self, domain: &Domain) -> bool {
        let is_ahead = |until| Instant::now() < until;
        let would_fail = self.missing().is_some_and(|need| !need.is_rare())
            || self.skipped.get(domain).is_some_and(is_ahead);
        would_fail && !self.is_strict(domain)
    }

    /// Resolves when a probe shows that a running lookup only delays the mail.
    async fn until_skipped(&self, domain: &Domain) {
        let mut probed = self.probed.subscribe();
        while !self.is_skipped(domain) {
            // This cannot fail, because `self` owns the sender.
            let _ = probed.changed().await;
        }
    }

    async fn failed(
        &self,
        domain: &Domain,
        error: RouteError,
        began: Instant,
    ) -> Result<Signed, RouteError> {
        // The resolvers may have broken since the last probe.
        let is_domains_fault = async || {
            self.missing().is_none()
                && self.routing.is_signed(domain).await
                && self.probe().await.is_ok()
        };
        if self.is_strict(domain) || is_domains_fault().await {
            return Err(error);
        }
        if error.permanence() == Permanence::Hard {
            return Ok(Signed::No);
        }
        if !self.is_skipped(domain) {
            tracing::info!(%domain, %error, "dnssec lookup failed, going on without DANE");
            let time = (began.elapsed() * SKIP_FACTOR).clamp(MIN_SKIP, MAX_SKIP);
            self.skipped.insert(domain.clone(), Instant::now() + time);
        }
        Ok(Signed::Unknown(error))
    }

    /// The first DANE prerequisite that the resolvers did not meet in the last probe.
    pub(super) fn missing(&self) -> Option<ResolverFeature> {
        self.probed.borrow().and_then(Result::err)
    }

    async fn keep_probing(self: Arc<Self>) {
        loop {
            let _ = self.probe().await;
            tokio::time::sleep(PROBE_PAUSE).await;
        }
    }

    /// Probes the resolvers, and records the result.
    async fn probe(&self) -> Result<(), ResolverFault> {
        let probed = self.routing.probe_dnssec().await;
        let now = probed.clone().map_err(|fault| fault.missing);
        let before = self.probed.send_replace(Some(now));
        match &probed {
            _ if before == Some(now) => {}
            Ok(()) => {
                self.skipped.clear();
                tracing::info!("the resolvers are fit for DANE");
            }
            Err(fault) if before == Some(Ok(())) => {
                tracing::warn!(%fault, "the resolvers are no longer fit for DANE");
            }
            Err(fault) => tracing::info!(%fault, "the resolvers are not fit for DANE"),
        }
        probed
    }

    fn observe(self: &Arc<Self>, metrics: &Metrics) {
        let gauge = |is_so| f64::from(u8::from(is_so));
        let this = Arc::clone(self);
        metrics.observe(&DANE_ON, move |on| {
            let is_on = this.mode == DaneMode::On || *this.probed.borrow() == Some(Ok(()));
            on.set(gauge(is_on), &[]);
        });
        let this = Arc::clone(self);
        metrics.observe(&DNSSEC_MISSING, move |missing| {
            for need in ResolverFeature::ALL {
                missing.set(gauge(this.missing() == Some(need)), &[need.as_str()]);
            }
        });
    }
}
