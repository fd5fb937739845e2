//! Decides whether ingest accepts messages now: only while the queue stores them durably and has room.

mod growth;
mod large_tenants;

use std::sync::Arc;
use std::time::Duration;

use access::refusal::{Reason, Refusal};
use futures_util::future::join;
use model::{Class, Tenant};
use parking_lot::RwLock;
use queue::{ClusterStatus, Publisher, Queue, SetupError};
use records::problems::{self, kinds};
use runtime::{ServiceHealth, Shutdown};
use telemetry::Gauge;
use tonic_health::server::HealthReporter;

use self::growth::StoredBytes;
use self::large_tenants::LargeTenants;
use crate::problems::{MAX_STORAGE_USAGE, MAX_USAGE_FOR_BULK, storage_problem};

/// How often the nats-servers are checked. A reconnect also triggers a check, and so does a large volume of new mail.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before a scan for waitlisted jobs that have lost their ticket, and before a retry of that scan.
const SEARCH_DELAY: Duration = Duration::from_secs(15);
/// The interval of the routine scan for lost tickets.
const SEARCH_INTERVAL: Duration = Duration::from_secs(86_400);

/// The service names for gRPC health checks. The empty name means the whole server.
const SERVICES: [&str; 3] = ["", "postrider.v1.Submission", "postrider.v1.Messages"];

/// The error text for clients when the storage of the nats-servers is full.
pub(crate) const STORAGE_FULL: &str = "the nats-server's file storage is full and nothing was queued; try again later, or \
     raise max_file_store in its jetstream block";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// Only transactional mail is accepted.
    FullForBulk,
    NotDurable,
    Disconnected,
    /// Streams are missing, and are being recreated.
    Incomplete,
    Full,
    Unwritable,
}

impl State {
    /// The reason why mail is rejected, for operators.
    fn problem(self) -> Option<&'static str> {
        match self {
            Self::Ready | Self::FullForBulk => None,
            Self::NotDurable => Some(
                "a nats-server does not sync to disk before it acknowledges; the log says which one and what to do",
            ),
            Self::Disconnected => Some("no nats-server is connected"),
            Self::Incomplete => {
                Some("the nats-server has lost its streams, which are being created again")
            }
            Self::Full => Some("the nats-servers' file storage is over 80 % full"),
            Self::Unwritable => Some("no nats-server can write, its disk is full or broken"),
        }
    }
}

/// Whether ingest currently accepts mail. Read by every call, written by [`watch`]; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Readiness {
    state: Arc<RwLock<State>>,
    growth: Arc<StoredBytes>,
    pub(crate) large_tenants: LargeTenants,
}

impl Readiness {
    /// Ready: the queue was checked when the process started.
    pub(crate) fn ready() -> Self {
        Self {
            state: Arc::new(RwLock::new(State::Ready)),
            growth: Arc::default(),
            large_tenants: LargeTenants::default(),
        }
    }

    /// Returns a refusal unless the queue can store messages safely.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let (reason, problem) = match self.get() {
            State::Ready | State::FullForBulk => return Ok(()),
            State::NotDurable => (
                Reason::QueueNotDurable,
                "a nats-server does not sync to disk before it acknowledges, so a power cut could lose messages; \
                 nothing was queued, and the log of ingest says which server and what to do",
            ),
            State::Disconnected => (
                Reason::QueueUnavailable,
                "no nats-server is connected and nothing was queued; try again",
            ),
            State::Incomplete => (
                Reason::QueueUnavailable,
                "the nats-server has lost its streams, which are being created again, and nothing was queued; try again",
            ),
            State::Full => (Reason::QueueFull, STORAGE_FULL),
            State::Unwritable => (
                Reason::QueueNotWritable,
                "the nats-server cannot write, its disk is full or broken, and nothing was queued; free space on it, \
                 restart the nats-server (the unit postrider-nats), and try again",
            ),
        };
        Err(Refusal::new(reason, problem).retry(CHECK_INTERVAL))
    }

    /// Rejects mail of `class` if the remaining storage is reserved for another class.
    pub(crate) fn check_capacity_for(&self, class: Class) -> Result<(), Refusal> {
        if class == Class::Transactional || self.get() != State::FullForBulk {
            return Ok(());
        }
        let problem = "the nats-server's file storage is too full for bulk mail, and nothing was queued; try again \
                       later, or raise max_file_store in its jetstream block";
        Err(Refusal::new(Reason::QueueFull, problem).retry(CHECK_INTERVAL))
    }

    /// Records that `bytes` are being stored for `tenant`, which can trigger an early storage check.
    pub(crate) fn count(&self, tenant: &Tenant, bytes: usize) {
        self.large_tenants.add(tenant, bytes);
        self.growth.add(bytes as u64);
    }

    /// Waits until the state is one of `states`.
    async fn wait_for(&self, states: &[State]) {
        while !states.contains(&self.get()) {
            tokio::time::sleep(CHECK_INTERVAL / 2).await;
        }
    }

    fn get(&self) -> State {
        *self.state.read()
    }

    /// Records that the connection to NATS is lost.
    fn disconnected(&self) {
        self.set(State::Disconnected);
    }

    /// Sets the state from the result of a check. Servers that did not respond change nothing.
    fn update(&self, checked: &Result<ClusterStatus, SetupError>) {
        let state = match checked {
            Ok(ClusterStatus { write_error: Some(error), .. }) => {
                tracing::debug!(error, "no nats-server can write");
                State::Unwritable
            }
            Ok(condition) if condition.fullness >= MAX_STORAGE_USAGE => State::Full,
            Ok(condition) if condition.fullness >= MAX_USAGE_FOR_BULK => State::FullForBulk,
            Ok(_) => State::Ready,
            Err(error) if error.is_not_durable() => {
                if self.get() != State::NotDurable {
                    tracing::error!(%error, "a nats-server would lose accepted mail, refusing mail");
                }
                State::NotDurable
            }
            Err(error @ SetupError::CannotWrite { .. }) => {
                tracing::debug!(%error, "no nats-server that answered can write");
                State::Unwritable
            }
            Err(error) => return tracing::warn!(%error, "no nats-server reported its state"),
        };
        self.set(state);
    }

    fn set(&self, state: State) {
        let mut current = self.state.write();
        let before = std::mem::replace(&mut *current, state);
        if before == state {
            return;
        }
        match state {
            State::Ready => tracing::info!("accepting messages again"),
            // Logged with its cause.
            State::NotDurable => {}
            State::Disconnected => tracing::warn!("no nats-server is connected, refusing mail"),
            // Logged with the missing streams.
            State::Incomplete => {}
            State::FullForBulk => tracing::error!("queue storage nearly full, refusing bulk mail"),
            State::Full => tracing::error!("queue storage nearly full, refusing mail"),
            State::Unwritable => tracing::error!("no nats-server can write, refusing mail"),
        }
    }
}

/// Checks the nats-servers periodically, and reports the state to clients and operators.
pub(crate) async fn watch(
    queue: Queue,
    readiness: Readiness,
    mut reporter: Reporter,
    shutdown: Shutdown,
) {
    let mut connections = queue.connections();
    connections.mark_unchanged();
    reporter.report(readiness.get()).await;
    loop {
        tokio::select! {
            () = shutdown.requested() => break,
            changed = connections.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = readiness.growth.needs_check() => {}
        }
        check_queue(&queue, &readiness, &reporter).await;
        reporter.report(readiness.get()).await;
    }
    reporter.report(State::Disconnected).await;
    reporter.operators.not_ready("is shutting down");
    // This ends the health watches. Their open connections would delay the shutdown.
    for service in SERVICES {
        reporter.callers.clear_service_status(service).await;
    }
}

/// Checks the nats-servers once, and recreates missing streams.
async fn check_queue(queue: &Queue, readiness: &Readiness, reporter: &Reporter) {
    if !queue.is_connected() {
        // A server's last report of its storage would now name a wrong cause.
        reporter.problems.set([]);
        return readiness.disconnected();
    }
    let (checked, missing) = join(queue.check(), queue.missing()).await;
    let is_silent = missing.is_err() && queue.is_connected();
    let silent = || kinds::QUEUE_UNAVAILABLE.about("", "JetStream does not respond.");
    let found = storage_problem(&checked).or_else(|| is_silent.then(silent));
    let is_known = checked.is_ok() || found.is_some();
    reporter.problems.set_if_known(is_known.then(|| Vec::from_iter(found)));
    match missing {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => {
            let streams = Vec::from_iter(missing).join(" ");
            tracing::error!(
                streams,
                "streams are missing, creating them again; a nats-server has lost its data, and mail that waited \
                 there is lost"
            );
            readiness.set(State::Incomplete);
            if let Err(error) = queue.set_up().await {
                return tracing::warn!(%error, "streams not created yet, trying again");
            }
        }
        Err(error) => tracing::debug!(%error, "streams not listed"),
    }
    if let Ok(condition) = &checked {
        reporter.storage_usage.set([([], condition.fullness)]);
        readiness.growth.set_storage(condition.smallest_storage);
        readiness.large_tenants.set_storage(condition);
    }
    readiness.update(&checked);
}

/// Finds waiting mail without a ticket: at the start, whenever the storage has been full or unwritable, and once a day.
pub(crate) async fn replace_lost_tickets(publisher: Publisher, readiness: Readiness) {
    loop {
        readiness.wait_for(&[State::Ready, State::FullForBulk]).await;
        tokio::time::sleep(SEARCH_DELAY).await;
        match publisher.replace_lost_tickets().await {
            Ok(replaced) => tracing::info!(replaced, "looked for lost tickets"),
            Err(error) => {
                tracing::debug!(%error, "search for lost tickets failed, trying later");
                continue;
            }
        }
        let full = readiness.wait_for(&[State::Full, State::Unwritable]);
        let _ = tokio::time::timeout(SEARCH_INTERVAL, full).await;
    }
}

/// Reports whether ingest accepts messages.
pub(crate) struct Reporter {
    /// The gRPC health service.
    pub(crate) callers: HealthReporter,
    /// The readiness check on the health port.
    pub(crate) operators: ServiceHealth,
    /// The metrics.
    pub(crate) storage_usage: Gauge,
    /// The list of problems.
    pub(crate) problems: problems::Reporter,
}

impl Reporter {
    async fn report(&self, state: State) {
        use tonic_health::ServingStatus::{NotServing, Serving};
        let serving = match state.problem() {
            None => {
                self.operators.ready();
                Serving
            }
            Some(problem) => {
                self.operators.not_ready(problem);
                NotServing
            }
        };
        for service in SERVICES {
            self.callers.set_service_status(service, serving).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused_after(checked: Result<ClusterStatus, SetupError>) -> Option<Reason> {
        let readiness = Readiness::ready();
        readiness.update(&checked);
        readiness.check().err().map(|refusal| refusal.reason())
    }

    fn unreachable() -> SetupError {
        SetupError::Monitor { monitor: "http://n3:8222".into(), problem: "refused".into() }
    }

    #[test]
    fn mail_is_accepted_while_a_server_is_unreachable() {
        let condition = ClusterStatus {
            fullness: 0.1,
            unreachable: Some(unreachable()),
            ..ClusterStatus::default()
        };
        assert_eq!(refused_after(Ok(condition)), None);
        assert_eq!(refused_after(Err(unreachable())), None);
    }

    #[test]
    fn the_last_room_is_kept_for_transactional_mail() {
        let accepted_at = |fullness| {
            let readiness = Readiness::ready();
            readiness.update(&Ok(ClusterStatus { fullness, ..ClusterStatus::default() }));
            Class::ALL.map(|class| {
                readiness.check().is_ok() && readiness.check_capacity_for(class).is_ok()
            })
        };
        assert_eq!(
            [0.74, 0.76, 0.81].map(accepted_at),
            [[true, true], [true, false], [false, false]]
        );
    }

    #[test]
    fn mail_is_refused_while_the_queue_is_unsafe_or_full() {
        let lazy = SetupError::LazySync { monitor: "http://n1:8222".into() };
        assert_eq!(refused_after(Err(lazy)), Some(Reason::QueueNotDurable));
        let unordered = SetupError::UnorderedDisks {
            monitor: "http://n1:8222".into(),
            version: "2.15.1".into(),
        };
        assert_eq!(refused_after(Err(unordered)), Some(Reason::QueueNotDurable));
        let partial = SetupError::PartialBatches {
            monitor: "http://n1:8222".into(),
            version: "2.14.6".into(),
        };
        assert_eq!(refused_after(Err(partial)), Some(Reason::QueueNotDurable));
        let full = ClusterStatus { fullness: 0.81, ..ClusterStatus::default() };
        assert_eq!(refused_after(Ok(full)), Some(Reason::QueueFull));
        let broken = ClusterStatus {
            write_error: Some("no space left on device".into()),
            ..ClusterStatus::default()
        };
        assert_eq!(refused_after(Ok(broken)), Some(Reason::QueueNotWritable));
        let silent = SetupError::CannotWrite {
            monitor: "http://n1:8222".into(),
            problem: "no space left on device".into(),
        };
        assert_eq!(refused_after(Err(silent)), Some(Reason::QueueNotWritable));
    }
}
