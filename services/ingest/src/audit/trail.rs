//! Stores audit entries as events.

use std::sync::Arc;
use std::time::Duration;

use access::keys::Keys;
use access::refusal::violations::status_with_retry;
use api::v1::{AuditEntry, Event, EventKind};
use model::{ApiKey, Clock, MessageId};
use parking_lot::Mutex;
use prost::Message as _;
use queue::{EventRecorder, Queue};
use runtime::{Shutdown, Tasks};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::budget::{self, Budgets, Kind};

/// How often omitted calls are summarised.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// The entries that can wait in memory while the queue cannot be reached.
const MAX_WAITING: usize = 10_000;

/// The audit trail of one process.
pub(crate) struct AuditTrail {
    pub(super) keys: Arc<Keys>,
    clock: Arc<dyn Clock>,
    budgets: Mutex<Budgets>,
    waiting: mpsc::Sender<Event>,
}

impl AuditTrail {
    /// Starts the tasks that store entries. At shutdown, they store those that wait.
    pub(crate) fn start(
        queue: &Queue,
        keys: Arc<Keys>,
        clock: Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let recorder = records::event_recorder(queue, tasks);
        let (waiting, events) = mpsc::channel(MAX_WAITING);
        let trail = Arc::new(Self { keys, clock, budgets: Mutex::default(), waiting });
        let passing = Arc::clone(&trail).pass_on(events, recorder, tasks.shutdown().clone());
        tasks.spawn_draining("pass on the audit trail", passing);
        trail
    }

    /// Reserves budget for the entry of a call that must be audited. If there is none, rejects the call.
    pub(super) fn reserve(&self, key: &ApiKey) -> Result<(), Status> {
        if self.budgets.lock().reserve(key, Instant::now()) {
            return Ok(());
        }
        let problem = "the tenant has made thousands of calls that the audit trail must list; make at most one a second";
        Err(status_with_retry(
            Code::ResourceExhausted,
            "TOO_MANY_AUDITED_CALLS",
            problem,
            budget::INTERVAL,
        ))
    }

    /// Records `entry`, or only counts it if it exceeds its `budget`. Admin keys have no budget.
    pub(super) fn record(&self, entry: AuditEntry, budget: Option<Kind>) {
        let entry = match budget.filter(|_| !entry.is_admin) {
            Some(kind) => self.budgets.lock().admit(entry, kind, Instant::now()),
            None => Some(entry),
        };
        if let Some(entry) = entry
            && let Err(refused) = self.waiting.try_send(self.event(entry))
        {
            let entry = refused.into_inner().audit;
            tracing::warn!(?entry, "audit entry not stored, this line is its only record");
        }
    }

    fn event(&self, entry: AuditEntry) -> Event {
        Event {
            id: format!("{}:audit", MessageId::fresh()),
            kind: EventKind::Audit.into(),
            occurred_at: Some(api::timestamp_to_wire(self.clock.now())),
            // Tenants must not learn the names and addresses of administrators.
            tenant: if entry.is_admin { String::new() } else { entry.tenant.clone() },
            audit: Some(entry),
            ..Event::default()
        }
    }

    fn record_summaries(&self) {
        let summaries = self.budgets.lock().summaries(Instant::now());
        for summary in summaries {
            self.record(summary, None);
        }
    }

    async fn pass_on(
        self: Arc<Self>,
        mut events: mpsc::Receiver<Event>,
        recorder: EventRecorder,
        shutdown: Shutdown,
    ) {
        let mut ticks = tokio::time::interval(SUMMARY_INTERVAL);
        loop {
            tokio::select! {
                () = shutdown.requested(), if !events.is_closed() => {
                    self.record_summaries();
                    events.close();
                }
                _ = ticks.tick() => self.record_summaries(),
                event = events.recv() => {
                    let Some(event) = event else { return };
                    if let Err(error) = recorder.record(event.encode_to_vec()).await {
                        tracing::warn!(%error, entry = ?event.audit, "audit entry not stored, this line is its only record");
                    }
                }
            }
        }
    }
}
