//! Checks the files, certificates and addresses that the configuration names.

use std::path::Path;
use std::sync::Arc;

use cli::print::plural;
use delivery::Probe;
use model::{Clock, SystemClock};

use super::{Finding, Grade};
use crate::config::Config;
use crate::serve::deps;

/// A certificate should be renewed this long before it expires.
const RENEWAL_SECONDS: i64 = 14 * 24 * 3600;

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
    let own = config.ingest.tls.iter().map(|tls| &tls.certificate);
    let certificates = own.chain(&config.delivery.trusted_roots);
    let now = SystemClock.now().as_second();
    findings.extend(certificates.flat_map(|file| expiry(file, now)));
    if findings.is_empty() {
        findings.push(Finding::fine("files", "all files that the configuration names can be read"));
    }
    findings
}

/// The certificates in `file` that have expired or expire soon. Other checks report a file that cannot be read.
fn expiry(file: &Path, now: i64) -> Vec<Finding> {
    let Ok(text) = std::fs::read(file) else {
        return Vec::new();
    };
    let read = x509_parser::pem::Pem::iter_from_buffer(&text).flatten();
    let ends = read.filter_map(|pem| {
        let certificate = pem.parse_x509().ok()?;
        let left = certificate.validity().not_after.timestamp() - now;
        let grade = match left {
            ..=0 => Grade::Bad,
            1..RENEWAL_SECONDS => Grade::Doubtful,
            RENEWAL_SECONDS.. => return None,
        };
        let days = plural(left.unsigned_abs() / 86_400, "day");
        let found = match grade {
            Grade::Bad => format!("{}: a certificate expired {days} ago", file.display()),
            _ => format!("{}: a certificate expires in {days}", file.display()),
        };
        Some(Finding::new(
            "certificates",
            grade,
            found,
            "Renew it. Ingest reloads its own certificate; after a change of delivery.trusted_roots, restart the workers.",
        ))
    });
    ends.collect()
}
