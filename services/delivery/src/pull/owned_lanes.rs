//! Pulls the lanes of this worker. The lanes change when workers start or stop (ADR 3).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use model::Class;
use queue::{JobLeases, Lane, Members, Puller, Queue, Stage};
use runtime::{Shutdown, Tasks};

use super::intake::Intake;
use super::{recall, stream};
use crate::config::Config;
use crate::job::window::{Stay, Window};
use crate::sites::SLOW_SHARE;

/// The delay before lanes move after the workers change. Several workers often start or stop
/// together.
const REBALANCE_DELAY: Duration = Duration::from_millis(300);
/// How often jobs are moved to the slow window.
const MOVE_INTERVAL: Duration = Duration::from_secs(1);

/// The lanes that this worker owns, and their pull tasks.
pub(crate) struct OwnedLanes {
    queue: Queue,
    leases: JobLeases,
    intake: Arc<Intake>,
    /// The most jobs in the windows of all streams together.
    window: usize,
    /// The most bytes in the windows of all streams together.
    window_bytes: u64,
    /// The slow window.
    slow: Window,
    owned: Vec<Lane>,
    /// What happens to slow jobs in a provider's own lane.
    own_lane_stay: Stay,
    /// Stops the current pull tasks.
    pulling: Shutdown,
    tasks: Tasks,
}

impl OwnedLanes {
    pub(crate) fn new(
        queue: &Queue,
        leases: JobLeases,
        intake: Arc<Intake>,
        config: &Config,
        tasks: &Tasks,
    ) -> Self {
        Self {
            queue: queue.clone(),
            leases,
            window: config.window - config.window / SLOW_SHARE,
            window_bytes: config.window_bytes.0 - config.window_bytes.0 / SLOW_SHARE as u64,
            slow: intake.sites.slow(),
            intake,
            owned: Vec::new(),
            own_lane_stay: Stay::Unbounded,
            pulling: tasks.shutdown().child(),
            tasks: tasks.clone(),
        }
    }

    /// Pulls this worker's lanes until shutdown, and rebalances when `members` change.
    pub(crate) async fn run(mut self, members: Arc<Members>) -> anyhow::Result<()> {
        let mut alive = members.alive();
        while !self.tasks.shutdown().is_requested() {
            let workers = alive.borrow_and_update().clone();
            self.rebalance(members.own_id(), &workers);
            tokio::select! {
                changed = alive.changed() => changed.context("follow the other workers")?,
                () = self.pools_changed() => {}
                () = self.tasks.shutdown().requested() => break,
            }
            tokio::time::sleep(REBALANCE_DELAY).await;
        }
        members.leave().await;
        Ok(())
    }

    /// With several pools, the jobs of one must not fill the window of a provider's own lane. So they are postponed.
    fn wanted_stay(&self) -> Stay {
        if self.intake.sources.pools().has_one_pool() { Stay::Unbounded } else { Stay::Bounded }
    }

    /// Resolves when the pull tasks no longer fit the pools.
    async fn pools_changed(&self) {
        while self.wanted_stay() == self.own_lane_stay {
            tokio::time::sleep(MOVE_INTERVAL).await;
        }
    }

    /// Pulls exactly the lanes that the worker `own` owns among `workers`. Pulled jobs stay in
    /// progress, except those that `Sites::give_back_provider_lane_jobs` returns. An unreachable
    /// stream does not block other streams.
    fn rebalance(&mut self, own: &str, workers: &BTreeSet<String>) {
        let owned = self.queue.lanes().owned_by(own, workers);
        let lanes: Vec<Lane> = owned.into_iter().cloned().collect();
        let stay = self.wanted_stay();
        if lanes == self.owned && stay == self.own_lane_stay {
            return;
        }
        self.own_lane_stay = stay;
        self.pulling.request();
        self.pulling = self.tasks.shutdown().child();
        self.intake.sites.give_back_provider_lane_jobs();
        self.pull(self.pullers(&lanes));
        self.recall(&lanes);
        let names: Vec<&str> = lanes.iter().map(Lane::key).collect();
        let names = names.join(" ");
        tracing::info!(workers = workers.len(), lanes = names, "lanes assigned to this worker");
        self.owned = lanes;
    }

    /// A puller for each stream of `lanes`, with the policy for its slow jobs.
    fn pullers(&self, lanes: &[Lane]) -> Vec<(Puller, Stay)> {
        let mut pullers = Vec::new();
        for lane in lanes {
            let stay = match lane.owner() {
                Some(_) => self.own_lane_stay,
                None => Stay::Bounded,
            };
            for class in Class::ALL {
                for &stage in lane.stages() {
                    let puller = self.queue.puller(lane, class, stage, &self.leases);
                    pullers.push((puller, stay));
                }
            }
        }
        pullers
    }

    /// Recalls the postponed jobs of `lanes`, and makes those in their calendars due, until the lanes change.
    fn recall(&self, lanes: &[Lane]) {
        for lane in lanes.iter().filter(|lane| lane.stages().contains(&Stage::Deferred)) {
            for class in Class::ALL {
                let waitlists = self.intake.publisher.waitlists(lane, class);
                let recalling = recall::run(waitlists, Arc::clone(self.intake.sites.recalls()));
                let calendar = self.intake.publisher.calendar(lane, class);
                let end = self.pulling.clone();
                self.tasks.spawn_vital("recall", async move {
                    tokio::select! {
                        () = recalling => {}
                        () = calendar.keep() => {}
                        () = end.requested() => {}
                    }
                    Ok(())
                });
            }
        }
    }

    /// Runs each puller with an equal share of the window until the lanes change.
    fn pull(&self, pullers: Vec<(Puller, Stay)>) {
        let streams = pullers.len().max(1);
        let jobs = self.window / streams;
        let bytes = self.window_bytes / streams as u64;
        let mut windows = Vec::new();
        for (puller, stay) in pullers {
            let window = Window::new(jobs, bytes, stay);
            windows.push(window.clone());
            let intake = Arc::clone(&self.intake);
            let tasks = self.tasks.clone();
            let end = self.pulling.clone();
            self.tasks.spawn_vital("pull", stream::run(puller, window, intake, tasks, end));
        }
        let moving = move_slow_jobs(windows, self.slow.clone(), self.pulling.clone());
        self.tasks.spawn("move slow jobs", moving);
    }
}

/// Moves slow jobs from `windows` to `slow`, every second until `end`.
async fn move_slow_jobs(windows: Vec<Window>, slow: Window, end: Shutdown) {
    while !end.is_requested() {
        for window in &windows {
            window.move_slow_jobs(&slow);
        }
        tokio::select! {
            () = end.requested() => {}
            () = tokio::time::sleep(MOVE_INTERVAL) => {}
        }
    }
}
