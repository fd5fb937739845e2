//! A worker's background tasks. They record events, renew job leases and the membership, and follow
//! cancellations, the directory and orders.
//!
//! Settling a job needs them, so they outlive all jobs. If one task fails, the worker stops.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{join, join5};
use model::{DirectoryRecord, Order};
use queue::{Cancellations, Directory, Erasures, EventRecorder, JobLeases, Members, Queue};
use reputation::WarmUp;
use reputation::guard::GuardRecord;
use runtime::{Shutdown, Tasks};
use tokio::sync::watch;

use crate::policy::store::Stored;
use crate::settle::QUEUE_FLUSH_TIMEOUT;

/// The background tasks, with the job leases and the membership that they maintain.
pub(crate) struct Background {
    pub(crate) leases: JobLeases,
    pub(crate) members: Arc<Members>,
    pub(crate) tasks: Tasks,
    /// Ends the tasks that do not end by themselves.
    end: Shutdown,
}

/// The worker's in-memory view of the queue, and its event recorder.
pub(crate) struct QueueState {
    pub(crate) cancellations: Cancellations,
    pub(crate) erasures: Erasures,
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) orders: Directory<Order>,
    /// The guard's policies and counts.
    pub(crate) guard: Directory<GuardRecord>,
    /// The ids of the live workers.
    pub(crate) workers: watch::Receiver<BTreeSet<String>>,
    /// The copies of what all workers have learned and counted.
    pub(crate) paths: Directory<throttle::State>,
    pub(crate) warm_ups: Directory<WarmUp>,
    pub(crate) tls_policies: Directory<Stored>,
    /// Records the events of jobs. Its task ends when the last clone is dropped.
    pub(crate) events: EventRecorder,
}

impl Background {
    /// Starts the tasks. At `shutdown` the worker stops renewing its membership.
    pub(crate) fn start(queue: &Queue, shutdown: &Shutdown) -> (Self, QueueState) {
        let (tasks, end) = (Tasks::new(shutdown.clone()), Shutdown::default());
        let (events, record_events) = queue.event_recorder(api::encode_batch);
        let (leases, keep_leases) = queue.job_leases();
        let (cancellations, follow_cancellations) = queue.cancellations();
        let (erasures, follow_erasures) = queue.erasures();
        let (directory, follow_directory) = queue.directory(api::read_record);
        let (orders, follow_orders) = queue.orders(api::read_order);
        let (guard, follow_guard) = queue.guard(|_, bytes| GuardRecord::decode(bytes));
        let (paths, follow_paths) = queue.paths(|_, bytes| throttle::State::read(bytes));
        let (warm_ups, follow_warm_ups) = queue.warm_ups(|_, bytes| WarmUp::decode(bytes));
        let (tls_policies, follow_tls_policies) = queue.tls_policies(Stored::read);
        let members = Arc::new(queue.members());
        tasks.spawn_vital("record events", until(Shutdown::default(), record_events));
        tasks.spawn_vital("keep time", until(end.clone(), queue.keep_time()));
        tasks.spawn_vital("keep job leases", until(end.clone(), keep_leases));
        tasks.spawn_vital("follow cancellations", until(end.clone(), follow_cancellations));
        tasks.spawn_vital("follow erasures", until(end.clone(), follow_erasures));
        tasks.spawn_vital("follow directory", until(end.clone(), follow_directory));
        tasks.spawn_vital("follow orders", until(end.clone(), follow_orders));
        tasks.spawn_vital("follow the guard", until(end.clone(), follow_guard));
        tasks.spawn_vital("follow paths", until(end.clone(), follow_paths));
        tasks.spawn_vital("follow warm-ups", until(end.clone(), follow_warm_ups));
        tasks.spawn_vital("follow TLS policies", until(end.clone(), follow_tls_policies));
        let (membership, leave) = (Arc::clone(&members), shutdown.clone());
        tasks.spawn_vital("keep membership", async move { until(leave, membership.keep()).await });
        let queue_state = QueueState {
            cancellations,
            erasures,
            directory,
            orders,
            guard,
            workers: members.alive(),
            paths,
            warm_ups,
            tls_policies,
            events,
        };
        let this = Self { leases, members, tasks, end };
        (this, queue_state)
    }

    /// Flushes acknowledgements and stops the tasks, with a timeout. Call it after the last job is
    /// settled.
    pub(crate) async fn finish(&self) {
        self.leases.flush().await;
        self.end.request();
        if let Err(busy) = self.tasks.finish(QUEUE_FLUSH_TIMEOUT).await {
            tracing::warn!(%busy, "events may not all be recorded");
        }
    }
}

impl QueueState {
    /// Waits until cancellations, erasures, the directory, the other records and TLS policies are loaded, or until `shutdown`.
    pub(crate) async fn loaded(&self, shutdown: &Shutdown) {
        let loading = join5(
            join(self.cancellations.loaded(), self.erasures.loaded()),
            self.directory.loaded(),
            join(self.orders.loaded(), self.guard.loaded()),
            self.paths.loaded(),
            self.warm_ups.loaded(),
        );
        tokio::select! {
            _ = join(loading, self.tls_policies.loaded()) => {}
            () = shutdown.requested() => {}
        }
    }
}

/// Runs `work` until it finishes or `end` is requested.
async fn until(end: Shutdown, work: impl Future<Output = ()>) -> anyhow::Result<()> {
    tokio::select! {
        () = work => {}
        () = end.requested() => {}
    }
    Ok(())
}
