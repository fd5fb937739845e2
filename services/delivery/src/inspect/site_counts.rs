//! The current state of a worker's sites, for its metrics.
//!
//! Metrics get the last known state. They keep no part of the worker alive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::v1::Limit;
use parking_lot::{Mutex, MutexGuard};
use runtime::Shutdown;
use telemetry::Metrics;

use super::limit;
use crate::metrics::{CONNECTIONS, SOURCE_CONNECTIONS, WAITING};
use crate::sites::Sites;

/// How often the sites are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Counts by the provider's metric label.
#[derive(Debug, Default)]
struct SiteCounts {
    /// Waiting jobs, by provider and by the limit that delays them.
    waiting: BTreeMap<(String, &'static str), usize>,
    connections: BTreeMap<String, u32>,
    /// Connections by the source's name.
    by_source: BTreeMap<String, u32>,
}

impl SiteCounts {
    fn of(sites: &Sites) -> Self {
        let mut counts = Self::default();
        for site in sites.all() {
            let provider = sites.tally().label(site.provider()).to_owned();
            let connections = counts.connections.entry(provider.clone()).or_default();
            *connections += site.connections();
            for (source, open) in site.connections_by_source() {
                *counts
                    .by_source
                    .entry(source.path.source.to_string())
                    .or_default() += open;
            }
            let limit = name(limit(sites, &site).0);
            *counts.waiting.entry((provider, limit)).or_default() += site.waiting();
        }
        counts
    }
}

fn name(limit: Limit) -> &'static str {
    match limit {
        Limit::Rate | Limit::LearnedRate | Limit::Paused | Limit::Cap | Limit::SendingDomain => {
            "rate"
        }
        Limit::Connections | Limit::LearnedConnections => "connections",
        Limit::Source => "source",
        Limit::WarmUp => "warm_up",
        Limit::CircuitBreaker => "circuit_breaker",
        // A worker cannot detect these limits.
        Limit::Unspecified | Limit::Provider | Limit::NoWorker | Limit::Suspended | Limit::Time => {
            "none"
        }
    }
}

/// Samples the sites every few seconds until `shutdown`.
pub(crate) async fn follow(metrics: Metrics, sites: Sites, shutdown: Shutdown) {
    let last = Arc::new(Mutex::new(SiteCounts::default()));
    let snapshot = Arc::clone(&last);
    metrics.observe(&WAITING, move |waiting| {
        for ((provider, limit), jobs) in &lock(&snapshot).waiting {
            waiting.set(*jobs as f64, &[provider, limit]);
        }
    });
    let snapshot = Arc::clone(&last);
    metrics.observe(&CONNECTIONS, move |connections| {
        for (provider, count) in &lock(&snapshot).connections {
            connections.set(f64::from(*count), &[provider]);
        }
    });
    let snapshot = Arc::clone(&last);
    metrics.observe(&SOURCE_CONNECTIONS, move |connections| {
        for (source, count) in &lock(&snapshot).by_source {
            connections.set(f64::from(*count), &[source]);
        }
    });
    while !shutdown.is_requested() {
        let counts = SiteCounts::of(&sites);
        *lock(&last) = counts;
        tokio::select! {
            () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
            () = shutdown.requested() => {}
        }
    }
}

fn lock(counts: &Mutex<SiteCounts>) -> MutexGuard<'_, SiteCounts> {
    counts.lock()
}
