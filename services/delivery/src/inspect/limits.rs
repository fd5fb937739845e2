//! Shows limits to operators: in words for `top` and `why`, and as metrics.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use api::v1::{LearnedLimits, Limit};
use model::{Clock as _, Source, SystemClock, describe_rate};
use telemetry::{Metric, Metrics};
use throttle::{Bottleneck, Scope, Window};

use crate::limiter::Limiter;
use crate::metrics::limits::{
    BLOCKED, CAP_USE, CUT_TIME, LEARNED_CONNECTIONS, LEARNED_RATE, TENANT_BLOCKS,
};

/// The kind of a limit, and its value in words.
pub(super) fn describe(bottleneck: Bottleneck) -> (Limit, String) {
    match bottleneck {
        Bottleneck::Rate(rate) => (Limit::Rate, rate.to_string()),
        Bottleneck::LearnedRate(rate) => (Limit::LearnedRate, describe_rate(rate)),
        Bottleneck::GrowingRate(rate) => {
            (Limit::LearnedRate, format!("{} and rising", describe_rate(rate)))
        }
        Bottleneck::Connections(count) => (Limit::Connections, count.to_string()),
        Bottleneck::LearnedConnections(count) => (Limit::LearnedConnections, count.to_string()),
        Bottleneck::Pause(until) => (Limit::Paused, format!("next probe at {until:.0}")),
        Bottleneck::Cap(cap, until) => {
            let window = match cap.window {
                Window::Hour => "h",
                Window::Day => "d",
            };
            (
                if cap.is_warm_up { Limit::WarmUp } else { Limit::Cap },
                format!("{}/{window}, until {until:.0}", cap.count),
            )
        }
    }
}

/// Registers the gauges of learned limits. They hold only weak references.
pub(crate) fn observe(metrics: &Metrics, limiter: &Arc<Limiter>) {
    type Read = fn(&LearnedLimits) -> f64;
    let gauges: [(&'static Metric, Read); 4] = [
        (&LEARNED_RATE, |row| row.messages_per_second),
        (&LEARNED_CONNECTIONS, |row| f64::from(row.connections)),
        (&CUT_TIME, |row| row.cut_at.map_or(0.0, |at| at.seconds as f64)),
        (&CAP_USE, |row| f64::from(row.sent_last_day)),
    ];
    for (metric, read) in gauges {
        let limiter = Arc::downgrade(limiter);
        metrics.observe(metric, move |gauge| {
            for row in rows(&limiter).iter().filter(|row| read(row) > 0.0) {
                gauge.set(read(row), &[&row.provider, &row.source]);
            }
        });
    }
    let weak = Arc::downgrade(limiter);
    metrics.observe(&BLOCKED, move |gauge| {
        for ((provider, source), count) in count_blocks(&weak) {
            if let Some(source) = source {
                gauge.set(count, &[&provider, source.as_str()]);
            }
        }
    });
    let weak = Arc::downgrade(limiter);
    metrics.observe(&TENANT_BLOCKS, move |gauge| {
        for ((provider, source), count) in count_blocks(&weak) {
            if source.is_none() {
                gauge.set(count, &[&provider]);
            }
        }
    });
}

/// The number of blocks by provider label and source. Tenants' scopes have no source.
fn count_blocks(limiter: &Weak<Limiter>) -> HashMap<(String, Option<Source>), f64> {
    let mut counts = HashMap::new();
    let Some(limiter) = limiter.upgrade() else {
        return counts;
    };
    for (scope, _) in limiter.blocks() {
        let provider = scope.provider();
        let label = if limiter.knows(provider) { provider.as_str() } else { telemetry::OTHER };
        let source = match &scope {
            Scope::Path(path) => Some(path.source.clone()),
            Scope::Tenant { .. } => None,
        };
        *counts.entry((label.to_owned(), source)).or_default() += 1.0;
    }
    counts
}

/// The paths of known providers. The others are named after hosts, so their number is unbounded.
fn rows(limiter: &Weak<Limiter>) -> Vec<LearnedLimits> {
    let Some(limiter) = limiter.upgrade() else {
        return Vec::new();
    };
    let states = limiter.saved_paths();
    let known = states.iter().filter(|state| limiter.knows(state.scope().provider()));
    known.filter_map(|state| limiter.learned(state, SystemClock.now())).collect()
}
