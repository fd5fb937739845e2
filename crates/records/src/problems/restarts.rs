//! Finds the services that keep crashing (ADR 94).
//!
//! A process stores its pid when it starts, and removes it when it shuts down cleanly. If the next process of that service
//! on that host finds the pid of a dead process, it counts a restart. So a rolling restart is not counted.

use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use api::internal::ProcessRuns;
use model::{Clock as _, Problem, SystemClock, Timestamp};
use runtime::Tasks;
use tokio::time::timeout;

use super::kinds::PROCESS_RESTARTS;
use super::words::time;
use crate::{Directory, Records};

/// So many restarts in so many seconds are a problem.
const MIN_RESTARTS: usize = 3;
const WINDOW: i64 = 1800;
/// A record is removed this many seconds after its last start, because its host may be gone.
const MAX_AGE: i64 = 86_400;
/// How long a shutdown waits for the queue.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The run of this process.
#[derive(Clone)]
pub struct ProcessRun {
    records: Records,
    service: &'static str,
    host: String,
}

impl ProcessRun {
    /// Stores the start of `service` on `host`, in the background. `is_alive` says whether a pid is in use.
    pub fn begin(
        service: &'static str,
        host: String,
        is_alive: fn(u32) -> bool,
        records: &Records,
        tasks: &Tasks,
    ) -> Self {
        let run = Self { records: records.clone(), service, host };
        let starting = run.clone();
        let until = tasks.shutdown().token();
        tasks.spawn("count restarts", async move {
            until.run_until_cancelled(starting.store_start(is_alive)).await
        });
        run
    }

    /// Stores that this process shuts down cleanly.
    pub async fn end(self) {
        let ending = self.update(|runs| runs.pids.retain(|pid| *pid != std::process::id()));
        if timeout(END_TIMEOUT, ending).await.is_err() {
            tracing::debug!("clean shutdown not stored");
        }
    }

    async fn store_start(&self, is_alive: fn(u32) -> bool) {
        let now = SystemClock.now().as_second();
        self.update(|runs| note_start(runs, std::process::id(), is_alive, now)).await;
        let stored = self.records.follow::<ProcessRuns>().await;
        for (key, record) in stored.list("") {
            if record.value.is_ok_and(|runs| runs.started_at + MAX_AGE < now) {
                // If this fails, the next start tries again.
                let _ = stored.remove(&key, record.revision).await;
            }
        }
    }

    async fn update(&self, edit: impl Fn(&mut ProcessRuns)) {
        let mut host = DefaultHasher::new();
        self.host.hash(&mut host);
        let key = format!("{}.{:x}", self.service, host.finish());
        let stored = self.records.follow::<ProcessRuns>().await;
        let updating = stored.update(&key, |runs| {
            let mut runs = runs.cloned().unwrap_or_default();
            self.service.clone_into(&mut runs.service);
            runs.host.clone_from(&self.host);
            edit(&mut runs);
            Ok::<_, Infallible>(runs)
        });
        if let Err(error) = updating.await {
            tracing::debug!(%error, "run of this process not stored");
        }
    }
}

/// The services that have restarted too often before `now`.
pub fn problems(stored: &Directory<ProcessRuns>, now: Timestamp) -> Vec<Problem> {
    let records = stored.list("").into_iter().filter_map(|(_, record)| record.value.ok());
    records.filter_map(|runs| problem(&runs, now.as_second())).collect()
}

fn note_start(runs: &mut ProcessRuns, own: u32, is_alive: fn(u32) -> bool, now: i64) {
    let before = runs.pids.len();
    // In a container, each process has the same id.
    runs.pids.retain(|pid| *pid != own && is_alive(*pid));
    runs.restart_times.retain(|time| now - time < WINDOW);
    runs.restart_times.extend((runs.pids.len() < before).then_some(now));
    runs.pids.push(own);
    runs.started_at = now;
}

fn problem(runs: &ProcessRuns, now: i64) -> Option<Problem> {
    let ProcessRuns { service, host, restart_times, .. } = runs;
    let restarts = restart_times.iter().filter(|time| now - **time < WINDOW).count();
    let last = time(Timestamp::from_second(*restart_times.last()?).ok()?);
    let summary = format!(
        "The process \"postrider {service}\" on {host} has restarted {restarts} times in 30 minutes without a clean shutdown, last at {last}."
    );
    (restarts >= MIN_RESTARTS)
        .then(|| PROCESS_RESTARTS.about(format!("{service} on {host}"), summary))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_successors_of_dead_processes_count() {
        let after = |pids: [u32; 4], is_alive: fn(u32) -> bool| {
            let mut runs = ProcessRuns::default();
            pids.into_iter().for_each(|pid| note_start(&mut runs, pid, is_alive, 100));
            [100, 100 + WINDOW].map(|now| problem(&runs, now).is_some())
        };
        assert_eq!(after([1, 2, 3, 4], |_| false), [true, false]);
        assert_eq!(after([1, 1, 1, 1], |_| true), [true, false], "in a container");
        assert_eq!(after([1, 2, 3, 4], |_| true), [false, false], "four workers on one host");
    }
}
