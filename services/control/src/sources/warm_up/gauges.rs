//! Exports the progress of warm-ups as metrics.

use records::Directory;
use reputation::{Progress, WarmUp};
use telemetry::{Metric, Metrics};

use crate::metrics::{WARM_UP_CAP, WARM_UP_DELIVERED};

/// Reads a gauge from the progress at one provider, and its daily cap.
type Read = fn(&Progress, u32) -> f64;

/// Registers the gauges. A provider at which the source is warm has none.
pub(super) fn observe(metrics: &Metrics, warm_ups: &Directory<WarmUp>) {
    let gauges: [(&'static Metric, Read); 2] = [
        (&WARM_UP_CAP, |_, cap| cap.into()),
        (&WARM_UP_DELIVERED, |progress, _| progress.results.delivered as f64),
    ];
    for (metric, read) in gauges {
        let warm_ups = warm_ups.clone();
        metrics.observe(metric, move |gauge| {
            for (source, record) in warm_ups.list("") {
                let Ok(warm_up) = record.value else { continue };
                for (provider, progress) in warm_up.providers() {
                    if let Some(cap) = warm_up.cap(provider) {
                        gauge.set(read(progress, cap), &[&source, provider]);
                    }
                }
            }
        });
    }
}
