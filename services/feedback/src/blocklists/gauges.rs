//! Exports the stored results as metrics. Every process has the same values.

use std::collections::BTreeMap;

use api::BLOCKLIST_RESULTS;
use api::internal::BlocklistRecord;
use api::v1::{BlocklistKind, BlocklistResult, BlocklistStatus};
use records::Directory;
use telemetry::{Metric, Metrics};

use crate::metrics::{BLOCKLIST_UP, LISTED_DOMAINS, LISTED_SOURCES};

/// The values of a gauge, by their labels.
type Series<'a> = BTreeMap<Vec<&'a str>, f64>;
type Read = fn(&BlocklistStatus) -> Series<'_>;

/// Registers the gauges.
pub(crate) fn observe(metrics: &Metrics, records: &Directory<BlocklistRecord>) {
    let gauges: [(&'static Metric, Read); 3] =
        [(&BLOCKLIST_UP, lists), (&LISTED_SOURCES, sources), (&LISTED_DOMAINS, domains)];
    for (metric, read) in gauges {
        let records = records.clone();
        metrics.observe(metric, move |gauge| {
            let record = records.get(BLOCKLIST_RESULTS).and_then(|record| record.value.ok());
            let status = record.as_ref().and_then(|record| record.status.as_ref());
            for (labels, value) in status.map(read).unwrap_or_default() {
                gauge.set(value, &labels);
            }
        });
    }
}

fn lists(status: &BlocklistStatus) -> Series<'_> {
    let lists = status.lists.iter();
    lists.map(|list| (vec![list.name.as_str()], f64::from(list.problem.is_empty()))).collect()
}

fn sources(status: &BlocklistStatus) -> Series<'_> {
    let mut series = count(&status.sources, |source| &source.name);
    // A zero ends the alert at once. A series that ends would keep its last pushed value for five minutes.
    for list in status.lists.iter().filter(|list| list.kind() == BlocklistKind::Addresses) {
        for source in &status.sources {
            series.entry(vec![&source.name, &list.name]).or_default();
        }
    }
    series
}

fn domains(status: &BlocklistStatus) -> Series<'_> {
    count(&status.domains, |domain| &domain.tenant)
}

/// The listings of `results`, by `label` and list.
fn count(results: &[BlocklistResult], label: fn(&BlocklistResult) -> &String) -> Series<'_> {
    let mut series = Series::new();
    for result in results {
        for listing in &result.listings {
            *series.entry(vec![label(result), &listing.list]).or_default() += 1.0;
        }
    }
    series
}
