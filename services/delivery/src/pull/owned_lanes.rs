//! Pulls and schedules the lanes of this worker. The lanes change when workers start or stop (ADR 3).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use model::Class;
use queue::{JobLeases, Lane, Members, Queue, Stage};
use runtime::{Shutdown, Tasks};

use super::intake::Intake;
use super::scheduler;
use super::stream::JobStream;

/// The delay before lanes move after the workers change. Several workers often start or stop
/// together.
const REBALANCE_DELAY: Duration = Duration::from_millis(300);

/// The lanes that this worker owns, and their tasks.
pub(crate) struct OwnedLanes {
    queue: Queue,
    leases: JobLeases,
    intake: Arc<Intake>,
    owned: Vec<Lane>,
    /// Stops the tasks of these lanes.
    end: Shutdown,
    tasks: Tasks,
}

impl OwnedLanes {
    pub(crate) fn new(
        queue: &Queue,
        leases: JobLeases,
        intake: Arc<Intake>,
        tasks: &Tasks,
    ) -> Self {
        let end = tasks.shutdown().child();
        Self { queue: queue.clone(), leases, intake, owned: Vec::new(), end, tasks: tasks.clone() }
    }

    /// Works on this worker's lanes until shutdown, and rebalances when `members` change.
    pub(crate) async fn run(mut self, members: Arc<Members>) -> anyhow::Result<()> {
        let mut alive = members.alive();
        while !self.tasks.shutdown().is_requested() {
            let workers = alive.borrow_and_update().clone();
            self.rebalance(members.own_id(), &workers);
            tokio::select! {
                changed = alive.changed() => changed.context("follow the other workers")?,
                () = self.tasks.shutdown().requested() => break,
            }
            tokio::time::sleep(REBALANCE_DELAY).await;
        }
        members.leave().await;
        Ok(())
    }

    /// Works on exactly the lanes that the worker `own` owns among `workers`. Pulled jobs stay in progress.
    fn rebalance(&mut self, own: &str, workers: &BTreeSet<String>) {
        let lanes = self.queue.lanes().owned_by(own, workers);
        if lanes == self.owned {
            return;
        }
        self.end.request();
        self.end = self.tasks.shutdown().child();
        self.intake.window.set_lanes(lanes.len());
        for lane in &lanes {
            Class::ALL.into_iter().for_each(|class| self.start(*lane, class));
        }
        let names = Vec::from_iter(lanes.iter().map(Lane::to_string)).join(" ");
        tracing::info!(workers = workers.len(), lanes = names, "lanes assigned to this worker");
        self.owned = lanes;
    }

    /// Each stream has its own task, so an unreachable one does not block the others.
    fn start(&self, lane: Lane, class: Class) {
        for stage in Stage::ALL {
            let puller = self.queue.puller(lane, class, stage, &self.leases);
            let intake = Arc::clone(&self.intake);
            let stream =
                JobStream { lane, class, stage, puller, intake, tasks: self.tasks.clone() };
            self.tasks.spawn_vital("pull", stream.run(self.end.clone()));
        }
        let scheduling = scheduler::run(lane, class, Arc::clone(&self.intake));
        let end = self.end.clone();
        self.tasks.spawn_vital("schedule", async move {
            tokio::select! {
                () = scheduling => {}
                () = end.requested() => {}
            }
            Ok(())
        });
    }
}
