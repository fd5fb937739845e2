//! Named tasks, which a shutdown waits for.
//!
//! A connection, a call or a job is [spawned](Tasks::spawn), and its panic ends only that. Every
//! other task is vital: it is started with [`Tasks::spawn_until_shutdown`], and its failure ends the process
//! (ADR 71).

use std::collections::BTreeMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{Shutdown, injected_panic};

/// One task runs and the next is ready, so that the processor does not idle.
const LOW_PRIORITY_PER_PROCESSOR: usize = 2;

/// The tasks that still ran at the deadline, counted by name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("still busy at the deadline: {}", .0.iter().map(|(n, c)| format!("{n} ({c})")).collect::<Vec<_>>().join(", "))]
pub struct UnfinishedTasks(pub BTreeMap<&'static str, usize>);

/// The tasks of one service.
#[derive(Debug, Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    running: Arc<Mutex<BTreeMap<&'static str, usize>>>,
    shutdown: Shutdown,
    /// Also requested when a vital task fails.
    process: Shutdown,
    failure: Arc<Mutex<Option<anyhow::Error>>>,
    processors: Arc<Semaphore>,
    /// Limits the low-priority work that runs or waits for a processor.
    low_priority: Arc<Semaphore>,
}

impl Tasks {
    /// An empty set of tasks. `shutdown` is requested when a vital task fails.
    pub fn new(shutdown: Shutdown) -> Self {
        Self {
            tracker: TaskTracker::new(),
            running: Arc::default(),
            process: shutdown.clone(),
            shutdown,
            failure: Arc::default(),
            processors: Arc::new(Semaphore::new(processors())),
            low_priority: Arc::new(Semaphore::new(LOW_PRIORITY_PER_PROCESSOR * processors())),
        }
    }

    /// A set of tasks that keep running while the services of `process` drain, and so have their
    /// own shutdown signal. If a vital one fails, both shutdowns are requested.
    pub fn with_own_shutdown(process: &Shutdown) -> Self {
        Self { process: process.clone(), ..Self::new(Shutdown::default()) }
    }

    /// The shutdown signal of these tasks.
    pub fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Runs `future` until it ends by itself. tokio-console identifies it by the place of this call.
    #[track_caller]
    #[allow(clippy::disallowed_methods, reason = "the one place that spawns")]
    pub fn spawn<F>(&self, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let guard = RunningGuard::enter(name, Arc::clone(&self.running));
        // An async block would store the future twice: once captured, and once awaited.
        self.tracker.spawn(future.map(|output| {
            drop(guard);
            output
        }))
    }

    /// Runs CPU-bound `work` on a blocking thread. At most one such task runs per processor.
    #[track_caller]
    pub fn compute<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        self.spawn(name, run_cpu_bound(Arc::clone(&self.processors), work))
    }

    /// Like [`Self::compute`], with low priority until `promoted` resolves. However much such work waits, other work
    /// waits only for a few pieces of it.
    #[track_caller]
    pub fn compute_low_priority<T: Send + 'static>(
        &self,
        name: &'static str,
        promoted: impl Future<Output = ()> + Send + 'static,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let turns = Arc::clone(&self.low_priority);
        let processors = Arc::clone(&self.processors);
        self.spawn(name, async move {
            let _turn = tokio::select! {
                biased;
                turn = turns.acquire() => turn.ok(),
                () = promoted => None,
            };
            run_cpu_bound(processors, work).await
        })
    }

    /// Runs a task that the service depends on, and that may end by itself. Its error or panic shuts the service down.
    #[track_caller]
    pub fn spawn_vital<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let running = if injected_panic::should_panic(name) {
            self.spawn(name, injected_panic::panic())
        } else {
            self.spawn(name, future)
        };
        let this = self.clone();
        self.spawn("supervisor", async move {
            let failed = match running.await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.context(name),
                Err(panic) => anyhow::Error::new(panic).context(name),
            };
            tracing::error!(task = name, error = format!("{failed:#}"), "vital task failed");
            this.failure.lock().get_or_insert(failed);
            this.shutdown.request();
            this.process.request();
        });
    }

    /// Runs `future` until shutdown, and drops it then. If it ends or panics before, that shuts the service down.
    #[track_caller]
    pub fn spawn_until_shutdown(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_draining(
            name,
            self.shutdown.token().run_until_cancelled_owned(future).map(drop),
        );
    }

    /// Like [`Self::spawn_until_shutdown`], for a `future` that sees the shutdown itself, and then finishes its work.
    #[track_caller]
    pub fn spawn_draining(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let shutdown = self.shutdown.clone();
        let check = move |()| {
            anyhow::ensure!(shutdown.is_requested(), "ended before the shutdown");
            Ok(())
        };
        self.spawn_vital(name, future.map(check));
    }

    /// Waits until every task has ended. After `deadline`, returns the names of the others.
    pub async fn finish(&self, deadline: Duration) -> Result<(), UnfinishedTasks> {
        self.tracker.close();
        if tokio::time::timeout(deadline, self.tracker.wait()).await.is_ok() {
            return Ok(());
        }
        Err(UnfinishedTasks(self.running.lock().clone()))
    }

    /// The error of the first vital task that failed.
    pub fn failure(&self) -> Option<anyhow::Error> {
        self.failure.lock().take()
    }
}

/// Runs one `job` inside a vital task, so that its panic ends only the job. Otherwise one bad input could end each
/// process in turn.
pub async fn contain(name: &'static str, job: impl Future<Output = ()>) {
    if AssertUnwindSafe(job).catch_unwind().await.is_err() {
        tracing::error!(task = name, "job panicked, going on with the others");
    }
}

/// Waits for one of `processors`, and runs `work` on a blocking thread.
async fn run_cpu_bound<T: Send + 'static>(
    processors: Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let _permit = processors.acquire().await.ok()?;
    tokio::task::spawn_blocking(work).await.ok()
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// A task's entry in the list of running tasks. Removed on drop, even after a panic.
struct RunningGuard {
    name: &'static str,
    running: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

impl RunningGuard {
    fn enter(name: &'static str, running: Arc<Mutex<BTreeMap<&'static str, usize>>>) -> Self {
        *running.lock().entry(name).or_default() += 1;
        Self { name, running }
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        if let Some(count) = running.get_mut(self.name) {
            *count -= 1;
            if *count == 0 {
                running.remove(self.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn busy_tasks_are_named_at_the_deadline() {
        let tasks = Tasks::new(Shutdown::default());
        tasks.spawn("quick", async {});
        tasks.spawn("stuck", std::future::pending::<()>());
        let busy = tasks.finish(Duration::from_secs(1)).await.unwrap_err();
        assert_eq!(busy.to_string(), "still busy at the deadline: stuck (1)");
    }

    #[tokio::test]
    async fn other_work_and_promoted_work_overtake_low_priority_work() {
        let tasks = Tasks {
            processors: Arc::new(Semaphore::new(0)),
            low_priority: Arc::new(Semaphore::new(2)),
            ..Tasks::new(Shutdown::default())
        };
        let order = Arc::new(Mutex::new(String::new()));
        let work = |name| {
            let order = Arc::clone(&order);
            move || order.lock().push(name)
        };
        for _ in 0..5 {
            tasks.compute_low_priority("low", std::future::pending(), work('l'));
        }
        tasks.compute_low_priority("promoted", std::future::ready(()), work('P'));
        tasks.compute("normal", work('N'));
        tokio::task::yield_now().await;
        tasks.processors.add_permits(1);
        tasks.finish(Duration::from_secs(120)).await.unwrap();
        assert_eq!(*order.lock(), "llPNlll");
    }

    #[tokio::test]
    async fn a_vital_task_that_fails_ends_the_service_with_its_error() {
        let tasks = Tasks::new(Shutdown::default());
        tasks.spawn_vital("listener", async { anyhow::bail!("address in use") });
        tasks.shutdown().requested().await;
        assert_eq!(format!("{:#}", tasks.failure().unwrap()), "listener: address in use");
        assert_eq!(tasks.finish(Duration::from_secs(1)).await, Ok(()));
    }

    #[tokio::test]
    async fn a_vital_task_that_panics_ends_the_service() {
        let tasks = Tasks::new(Shutdown::default());
        tasks.spawn_vital("listener", async { panic!("no") });
        tasks.shutdown().requested().await;
        assert!(tasks.failure().is_some());
    }

    /// The failure of `tasks`, once all have ended.
    async fn failure(tasks: &Tasks) -> Option<String> {
        tasks.finish(Duration::from_secs(60)).await.unwrap();
        tasks.failure().map(|error| format!("{error:#}"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_kept_task_that_ends_ends_the_service() {
        let tasks = Tasks::new(Shutdown::default());
        tasks.spawn_until_shutdown("other", std::future::pending());
        tasks.spawn_until_shutdown("watch", async {});
        assert_eq!(failure(&tasks).await.unwrap(), "watch: ended before the shutdown");
    }

    #[tokio::test(start_paused = true)]
    async fn a_kept_task_that_panics_ends_the_process_that_it_outlives() {
        let process = Shutdown::default();
        let tasks = Tasks::with_own_shutdown(&process);
        tasks.spawn_until_shutdown("watch", async { panic!("no") });
        assert!(failure(&tasks).await.unwrap().starts_with("watch: "));
        assert!(process.is_requested());
    }

    #[tokio::test(start_paused = true)]
    async fn the_shutdown_drops_a_kept_task_and_waits_for_a_draining_one() {
        let tasks = Tasks::new(Shutdown::default());
        let (flush, mut flushed) = tokio::sync::oneshot::channel();
        let shutdown = tasks.shutdown().clone();
        tasks.spawn_until_shutdown("watch", std::future::pending());
        tasks.spawn_draining("writer", async move {
            shutdown.requested().await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            flush.send(()).unwrap();
        });
        tasks.shutdown().request();
        assert_eq!(failure(&tasks).await, None);
        assert_eq!(flushed.try_recv(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_panic_of_a_connection_or_a_job_ends_only_that() {
        let tasks = Tasks::new(Shutdown::default());
        tasks.spawn("connection", async { panic!("no") });
        tasks.spawn_vital("reader", contain("job", async { panic!("no") }).map(Ok));
        assert_eq!(failure(&tasks).await, None);
        assert!(!tasks.shutdown().is_requested());
    }
}
