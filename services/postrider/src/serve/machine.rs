//! Detects problems that are local to this machine: disks that fill up, and its certificate files (ADR 78).
//!
//! Invariant: a hung mount blocks only this check.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use model::{Clock as _, Domain, Problem, SystemClock};
use records::problems::kinds;
use records::problems::restarts::ProcessRun;
use records::problems::words::{count, sentence, size};
use records::{Problems, Records};
use runtime::Tasks;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use telemetry::{Kind, Metric, Metrics, Unit};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use x509_parser::pem::Pem;

use super::deps::host_name;
use crate::config::Config;
use crate::local::disk::DiskSpace;

const INTERVAL: Duration = Duration::from_secs(5);
/// A disk with this many free bytes has enough, however large it is.
const PLENTY: u64 = 50 << 30;
/// The same for inodes, of which each file takes one.
const PLENTY_OF_INODES: u64 = 100_000;
/// A check of the disks and files that takes longer than this is considered hung.
const LOOK_TIMEOUT: Duration = Duration::from_secs(30);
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
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    disks: Vec<PathBuf>,
    /// Set if the process runs ingest.
    ingest: Option<ingest::config::Config>,
    trusted_roots: Vec<PathBuf>,
}

/// The result of one check of the machine.
#[derive(Debug, Default)]
struct MachineStatus {
    disks: Vec<Disk>,
    problems: Vec<Problem>,
}

#[derive(Debug)]
struct Disk {
    path: String,
    bytes: DiskSpace,
    inodes: DiskSpace,
}

/// Records a start of `service` on this machine, so that its restarts are counted.
pub(super) fn begin_run(service: &'static str, records: &Records, tasks: &Tasks) -> ProcessRun {
    let is_alive = |pid: u32| Path::new(&format!("/proc/{pid}")).exists();
    ProcessRun::begin(service, host_name(), is_alive, records, tasks)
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
        let reporter = problems.reporter();
        let gauge = metrics.gauge(&DISK_FREE);
        tasks.spawn_until_shutdown("watch the machine", async move {
            let mut last = MachineStatus::default();
            loop {
                let mut looking = pin!(self.check_status());
                last = match timeout(LOOK_TIMEOUT, &mut looking).await {
                    Ok(look) => look,
                    Err(_) => {
                        reporter.set(last.problems.into_iter().chain([hang_problem()]));
                        gauge.clear();
                        // Another check would hang too, and take another thread.
                        looking.await
                    }
                };
                reporter.set(last.problems.clone());
                gauge.set(last.disks.iter().map(|it| ([&*it.path], it.bytes.free as f64)));
                sleep(INTERVAL).await;
            }
        });
    }

    /// The problems at this moment.
    pub(crate) async fn problems(&self) -> Vec<Problem> {
        timeout(LOOK_TIMEOUT, self.check_status())
            .await
            .map_or_else(|_| vec![hang_problem()], |look| look.problems)
    }

    /// Runs the check on a dedicated thread, because the process cannot exit while a runtime thread hangs.
    async fn check_status(&self) -> MachineStatus {
        let machine = self.clone();
        let (sender, look) = oneshot::channel();
        let thread = std::thread::Builder::new().name("look at disks".to_owned());
        if let Err(error) = thread.spawn(move || drop(sender.send(machine.check_blocking()))) {
            tracing::warn!(%error, "disks and certificates not checked");
        }
        look.await.unwrap_or_default()
    }

    fn check_blocking(&self) -> MachineStatus {
        let disks = self.disks();
        let now = SystemClock.now().as_second();
        let own = self.ingest.iter().flat_map(|ingest| &ingest.tls).map(|tls| &tls.certificate);
        let expiring = own.chain(&self.trusted_roots).filter_map(|file| expiry(file, now));
        let wrong = self.ingest.as_ref().and_then(wrong_certificate);
        let problems = disks.iter().filter_map(disk_problem).chain(expiring).chain(wrong).collect();
        MachineStatus { disks, problems }
    }

    /// Each disk once, under the first of its paths. A path that is missing belongs to another machine.
    fn disks(&self) -> Vec<Disk> {
        let mut devices = HashSet::new();
        let disks = self.disks.iter().filter_map(|path| {
            let device = path.metadata().ok()?.dev();
            let bytes = DiskSpace::of(path).ok()?;
            let inodes = DiskSpace::of_inodes(path).ok()?;
            devices.insert(device).then(|| Disk { path: path.display().to_string(), bytes, inodes })
        });
        disks.collect()
    }
}

fn hang_problem() -> Problem {
    let host = host_name();
    kinds::DISK_HANGS.about(&host, format!("A disk on {host} does not respond."))
}

fn disk_problem(Disk { path, bytes, inodes }: &Disk) -> Option<Problem> {
    let host = host_name();
    let shortage = |space: &DiskSpace, plenty: u64, amount: String| {
        let enough = plenty.min(space.total / 10);
        let summary = format!("The disk of {path} on {host} has {amount}.");
        let problem = kinds::DISK_FILLS.about(format!("{host}:{path}"), summary);
        let problem = if space.free < enough / 3 { problem.critical() } else { problem };
        (space.free < enough).then_some(problem)
    };
    let free_bytes = format!("{} free, of {}", size(bytes.free), size(bytes.total));
    let free_inodes = format!("{} free, of {}", count(inodes.free, "inode"), inodes.total);
    let remedy = "Remove files from the disk, or enlarge it. `du --inodes` finds them.";
    let of_inodes = shortage(inodes, PLENTY_OF_INODES, free_inodes).map(|it| it.remedy(remedy));
    of_inodes.into_iter().chain(shortage(bytes, PLENTY, free_bytes)).max_by_key(|it| it.severity)
}

/// The certificates in `file`. None if it cannot be read.
fn certificates(file: &Path) -> Vec<Pem> {
    Pem::iter_from_buffer(&std::fs::read(file).unwrap_or_default()).map_while(Result::ok).collect()
}

fn expiry(file: &Path, now: i64) -> Option<Problem> {
    let end = |pem: &Pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp());
    let left = certificates(file).iter().filter_map(end).min()? - now;
    let days = count(left.unsigned_abs() / 86_400, "day");
    let file = file.display();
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

/// Whether the certificate is not valid for `name`. Never true for a self-signed one: clients that accept it do not
/// check its name.
fn is_for_another_name(pem: &Pem, name: &Domain) -> Option<bool> {
    let parsed = pem.parse_x509().ok()?;
    let der = CertificateDer::from(&pem.contents[..]);
    let certificate = ParsedCertificate::try_from(&der).ok()?;
    let name = ServerName::try_from(name.as_str()).ok()?;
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
            let bytes = DiskSpace { free: free << 20, total: total << 20 };
            let disk =
                Disk { path: "/data".into(), bytes, inodes: DiskSpace { free: 0, total: 0 } };
            disk_problem(&disk).map(|problem| problem.severity)
        };
        assert_eq!(severity(2100, 20_000), None);
        assert_eq!(severity(1900, 20_000), Some(Warning));
        assert_eq!(severity(191, 20_000), Some(Critical));
        assert_eq!(severity(60_000, 4_000_000), None);
    }

    #[test]
    fn a_disk_with_few_inodes_is_a_problem_too() {
        let severity = |free: u64| {
            let bytes = DiskSpace { free: PLENTY, total: PLENTY };
            let disk =
                Disk { path: "/data".into(), bytes, inodes: DiskSpace { free, total: 65_000 } };
            disk_problem(&disk).map(|problem| problem.severity)
        };
        assert_eq!([7000, 6000, 100].map(severity), [None, Some(Warning), Some(Critical)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_never_answers_is_a_problem_and_blocks_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("roots.pem");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let machine = Machine { disks: Vec::new(), ingest: None, trusted_roots: vec![pipe] };
        assert_eq!(machine.problems().await, [hang_problem()]);
    }

    #[test]
    fn an_issued_certificate_must_have_the_host_name() {
        let key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "A CA");
        let params = CertificateParams::new(["*.shop.example".to_owned()]).unwrap();
        let issuer = Issuer::new(ca, KeyPair::generate().unwrap());
        let issued = params.signed_by(&key, &issuer);
        let own = params.self_signed(&key);
        let is_wrong = |certificate: &rcgen::Certificate, name: &str| {
            let pem = Pem { label: String::new(), contents: certificate.der().to_vec() };
            is_for_another_name(&pem, &name.parse().unwrap()).unwrap()
        };
        assert!(!is_wrong(issued.as_ref().unwrap(), "mail.shop.example"));
        assert!(is_wrong(&issued.unwrap(), "mail.other.example"));
        assert!(!is_wrong(&own.unwrap(), "mail.other.example"));
    }
}
