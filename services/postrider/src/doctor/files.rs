//! Checks the files, certificates and addresses that the configuration names.

use std::sync::Arc;

use delivery::Probe;
use model::{Clock, SystemClock};

use super::{Finding, Grade};
use crate::config::Config;
use crate::serve::deps;

pub(super) fn check(config: &Config) -> Vec<Finding> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let delivery = Probe::prepare(&config.delivery, &clock, &deps::host_name()).map(drop);
    let secret = config.domains.sealer().map(drop);
    let ingest = ingest::check_certificate(&config.ingest);
    let read = [("ingest", ingest), ("delivery", delivery), ("domains", secret)];
    let mut findings: Vec<Finding> = read
        .into_iter()
        .filter_map(|(about, read)| {
            let error = read.err()?;
            let remedy = "Correct the key or the file that is named here.";
            Some(Finding::new(about, Grade::Bad, format!("{error:#}"), remedy))
        })
        .collect();
    if findings.is_empty() {
        findings.push(Finding::fine("files", "all files that the configuration names can be read"));
    }
    findings
}
