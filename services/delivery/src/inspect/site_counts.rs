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
use crate::metrics::{CONNECTIONS, WAITING};
use crate::sites::Sites;

/// How often the sites are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Counts by the provider's metric label.
#[derive(Debug, Default)]
struct SiteCounts {
    /// Waiting jobs, by provider and by the limit that delays them.
    waiting: BTreeMap<(String, &'static str), usize>,
    connections: BTreeMap<String, u32>,
}

impl SiteCounts {
    fn of(sites: &Sites) -> Self {
        let mut counts = Self::default();
        for site in sites.all() {
            let provider = sites.tally().label(&site.path.provider).to_owned();
            let connections = counts.connections.entry(provider.clone()).or_default();
            *connections += site.connections();
            let limit = name(limit(sites, &site).0);
            *counts.waiting.entry((provider, limit)).or_default() += site.waiting();
        }
        counts
    }
}

fn name(limit: Limit) -> &'static str {
    match limit {
        Limit::Rate => "rate",
        Limit::Connections => "connections",
        Limit::CircuitBreaker => "circuit_breaker",
        Limit::NoConnection => "no_connection",
        Limit::SilentServer => "silent_server",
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
