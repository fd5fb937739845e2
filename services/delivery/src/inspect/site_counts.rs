//! The connections of a worker's sites, for its metrics.

use std::time::Duration;

use runtime::Shutdown;
use telemetry::Metrics;

use crate::metrics::{CONNECTIONS, SOURCE_CONNECTIONS};
use crate::sites::Sites;

/// How often the sites are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Samples the sites every few seconds until `shutdown`.
pub(crate) async fn follow(metrics: Metrics, sites: Sites, shutdown: Shutdown) {
    let connections = metrics.gauge(&CONNECTIONS);
    let by_source = metrics.gauge(&SOURCE_CONNECTIONS);
    while !shutdown.is_requested() {
        let all = sites.all();
        let sources = all.iter().flat_map(|site| site.connections_by_source());
        by_source
            .set(sources.map(|(source, open)| ([source.path.source.as_str()], f64::from(open))));
        connections.set(all.iter().map(|site| {
            let provider = sites.metrics().label(site.provider());
            ([provider], f64::from(site.connections()))
        }));
        tokio::select! {
            () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
            () = shutdown.requested() => {}
        }
    }
}
