//! Finds the problems that only this machine shows: disks that fill up, and its certificate files (ADR 78).

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::{Clock as _, Domain, Problem, SystemClock};
use records::Problems;
use records::problems::kinds;
use records::problems::words::{count, sentence, size};
use runtime::Tasks;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use telemetry::{Kind, Metric, Metrics, Unit};
use x509_parser::pem::Pem;

use super::deps::host_name;
use crate::config::Config;
use crate::local::disk::Space;

const INTERVAL: Duration = Duration::from_secs(5);
/// A disk with this many free bytes has enough, however large it is.
const PLENTY: u64 = 50 << 30;
/// A certificate should be renewed this long before it expires.
const RENEWAL_SECONDS: i64 = 14 * 86_400;

/// The free space of the disks.
pub(super) const DISK_FREE: Metric = Metric {
    name: "postrider.disk.free",
    kind: Kind::Gauge,
    unit: Unit::Bytes,
    labels: &["path"],
    about: "Free space on each disk of `health.disks`.",
    question: "Will a disk be full?",
};

/// The disks and files that a process watches.
#[derive(Debug)]
pub(crate) struct Machine {
    disks: Vec<PathBuf>,
    /// Set if the process runs ingest.
    ingest: Option<ingest::config::Config>,
    trusted_roots: Vec<PathBuf>,
}

impl Machine {
    /// Watches only the disks.
    pub(crate) fn of(config: &Config) -> Self {
        Self { disks: config.health.disks.clone(), ingest: None, trusted_roots: Vec::new() }
    }

    /// Also watches the certificate files of ingest, unless ACME replaces them.
    pub(crate) fn with_ingest(self, config: &Config) -> Self {
        let has_acme =
            config.ingest.https.as_ref().is_some_and(|https| https.acme_directory.is_some());
        Self { ingest: (!has_acme).then(|| config.ingest.clone()), ..self }
    }

    /// Also watches the certificates that a worker trusts.
    pub(crate) fn with_delivery(self, config: &Config) -> Self {
        Self { trusted_roots: config.delivery.trusted_roots.clone(), ..self }
    }

    /// Reports the problems, and the free space, until the shutdown of `tasks`.
    pub(super) fn watch(self, problems: &Problems, metrics: &Metrics, tasks: &Tasks) {
        let (reporter, gauge) = (problems.reporter(), metrics.gauge(&DISK_FREE));
        tasks.keep("watch the machine", async move {
            loop {
                reporter.set(self.problems());
                let disks = self.disks();
                gauge.set(disks.iter().map(|(path, space)| ([path.as_str()], space.free as f64)));
                tokio::time::sleep(INTERVAL).await;
            }
        });
    }

    /// The problems at this moment.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let (disks, now) = (self.disks(), SystemClock.now().as_second());
        let disks = disks.iter().filter_map(|(path, space)| disk_problem(path, *space));
        let own = self.ingest.iter().flat_map(|ingest| &ingest.tls).map(|tls| &tls.certificate);
        let expiring = own.chain(&self.trusted_roots).filter_map(|file| expiry(file, now));
        disks.chain(expiring).chain(self.ingest.as_ref().and_then(wrong_certificate)).collect()
    }

    /// Each disk once, under the first of its paths. A path that is missing belongs to another machine.
    fn disks(&self) -> Vec<(String, Space)> {
        let mut devices = HashSet::new();
        let disks = self.disks.iter().filter_map(|path| {
            let (device, space) = (path.metadata().ok()?.dev(), Space::of(path).ok()?);
            devices.insert(device).then(|| (path.display().to_string(), space))
        });
        disks.collect()
    }
}

fn disk_problem(path: &str, Space { free, total }: Space) -> Option<Problem> {
    let (enough, host) = (PLENTY.min(total / 10), host_name());
    let summary =
        format!("The disk of {path} on {host} has {} free, of {}.", size(free), size(total));
    let problem = kinds::DISK_FILLS.about(format!("{host}:{path}"), summary);
    (free < enough).then(|| if free < enough / 3 { problem.critical() } else { problem })
}

/// The certificates in `file`. None if it cannot be read.
fn certificates(file: &Path) -> Vec<Pem> {
    Pem::iter_from_buffer(&std::fs::read(file).unwrap_or_default()).map_while(Result::ok).collect()
}

fn expiry(file: &Path, now: i64) -> Option<Problem> {
    let end = |pem: &Pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp());
    let left = certificates(file).iter().filter_map(end).min()? - now;
    let (days, file) = (count(left.unsigned_abs() / 86_400, "day"), file.display());
    let problem =
        |what: String| kinds::CERTIFICATE_EXPIRES.about(&file, format!("In {file}, {what}."));
    match left {
        ..=0 => Some(problem(format!("a certificate expired {days} ago")).critical()),
        1..RENEWAL_SECONDS => Some(problem(format!("a certificate expires in {days}"))),
        RENEWAL_SECONDS.. => None,
    }
}

fn wrong_certificate(config: &ingest::config::Config) -> Option<Problem> {
    let file = &config.tls.as_ref()?.certificate;
    let summary = match ingest::check_certificate(config) {
        Err(error) => sentence(&format!("The certificate cannot be used: {error:#}")),
        Ok(()) => {
            let name =
                config.smtp.hostname.as_ref().filter(|_| !config.smtp.listeners.is_empty())?;
            is_for_another_name(certificates(file).first()?, name)?.then_some(())?;
            format!("The certificate in {} is not valid for {name}.", file.display())
        }
    };
    Some(kinds::CERTIFICATE_WRONG.about(file.display(), summary))
}

/// A self-signed certificate never is: clients that accept it do not check its name.
fn is_for_another_name(pem: &Pem, name: &Domain) -> Option<bool> {
    let (parsed, der) = (pem.parse_x509().ok()?, CertificateDer::from(&pem.contents[..]));
    let (certificate, name) =
        (ParsedCertificate::try_from(&der).ok()?, ServerName::try_from(name.as_str()).ok()?);
    let is_issued = parsed.issuer() != parsed.subject();
    Some(is_issued && rustls::client::verify_server_name(&certificate, &name).is_err())
}

#[cfg(test)]
mod tests {
    use model::Severity::{Critical, Warning};
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    #[test]
    fn a_disk_is_a_problem_long_before_it_is_full() {
        let severity = |free: u64, total: u64| {
            let space = Space { free: free << 20, total: total << 20 };
            disk_problem("/data", space).map(|problem| problem.severity)
        };
        assert_eq!(severity(2100, 20_000), None);
        assert_eq!(severity(1900, 20_000), Some(Warning));
        assert_eq!(severity(191, 20_000), Some(Critical));
        assert_eq!(severity(60_000, 4_000_000), None);
    }

    #[test]
    fn an_issued_certificate_must_have_the_host_name() {
        let (key, mut authority) = (KeyPair::generate().unwrap(), CertificateParams::default());
        authority.distinguished_name.push(DnType::CommonName, "An authority");
        let params = CertificateParams::new(["*.shop.example".to_owned()]).unwrap();
        let issuer = Issuer::new(authority, KeyPair::generate().unwrap());
        let (issued, own) = (params.signed_by(&key, &issuer), params.self_signed(&key));
        let is_wrong = |certificate: &rcgen::Certificate, name: &str| {
            let pem = Pem { label: String::new(), contents: certificate.der().to_vec() };
            is_for_another_name(&pem, &name.parse().unwrap()).unwrap()
        };
        assert!(!is_wrong(issued.as_ref().unwrap(), "mail.shop.example"));
        assert!(is_wrong(&issued.unwrap(), "mail.other.example"));
        assert!(!is_wrong(&own.unwrap(), "mail.other.example"));
    }
}
