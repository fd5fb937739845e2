//! What looking for DANE and MTA-STS costs if no domain has a policy: the same mail with the lookups and without, in pairs
//! of runs. The simulator's DNS is not signed, so DANE ends at its probe.

use delivery::config::DaneMode;
use postrider::config::RawConfig;
use tests::meter::median;

use super::domains::{MANY_DOMAINS, ONE_DOMAIN, through};
use crate::report::{Row, Table};
use crate::run::Figures;
use crate::scenarios::Bench;

const MESSAGES: usize = 30_000;

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    for (name, to) in [("one domain", ONE_DOMAIN), ("a domain each", MANY_DOMAINS)] {
        let mut on = Vec::new();
        let mut off = Vec::new();
        for pair in 0..bench.runs {
            // Alternate the order, so that a machine that slows down favours neither.
            for is_on in [pair % 2 == 0, pair % 2 == 1] {
                if is_on {
                    on.push(through(bench, to, MESSAGES, |_| {}).await?)
                } else {
                    off.push(through(bench, to, MESSAGES, switch_off).await?)
                }
            }
        }
        let ratio = |of: fn(&Figures) -> f64| {
            let ratios = on.iter().zip(&off).map(|(on, off)| of(on) / of(off));
            median(ratios.collect()).unwrap_or_default()
        };
        table.add(Row::of(&format!("{name}, policies off"), "postrider", &off));
        let mut row = Row::of(&format!("{name}, policies on"), "postrider", &on);
        row.more.push(("part_of_msgs_per_s_without", ratio(|run| run.msgs_per_s)));
        row.more.push(("times_cpu_without", ratio(|run| run.cpu_s_per_1000)));
        table.add(row);
    }
    Ok(())
}

fn switch_off(config: &mut RawConfig) {
    config.delivery.tls.mta_sts = false;
    config.delivery.tls.dane = DaneMode::Off;
}
