//! The list of current problems (ADR 78).
//!
//! A check says what is wrong now, through a [`Reporter`] or [`Problems::observe`], and a problem ends when no check
//! says so any more. Each process sends its problems to those that [gather](Problems::gather) the whole list.
//!
//! Invariant: nothing is stored. So the list works with a full disk, and a process knows its own problems without NATS.

mod board;
mod causes;
pub mod kinds;
mod list;
pub mod memory;
pub mod outcomes;
pub mod restarts;
pub mod words;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::internal::{PossibleCauses, ProblemReport};
use futures_util::StreamExt as _;
use model::{Clock as _, Problem, SystemClock};
use parking_lot::Mutex;
use prost::Message as _;
use queue::Queue;
use runtime::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::board::{Origin, ProblemAggregator};
pub use self::list::ProblemList;

/// How often the list is renewed.
const TICK: Duration = Duration::from_secs(1);
/// How often a process repeats a report that has not changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(4);
/// The most problems in a report, so that it fits one NATS message.
const MAX_REPORTED: usize = 300;
/// After a start or a reconnect, the checks and the other processes need this long to say what they see.
const WARM_UP: Duration = Duration::from_secs(30);

type Observer = Box<dyn FnMut() + Send>;

/// The problems that this process knows of. Cheap to clone.
#[derive(Clone)]
pub struct Problems(Arc<Shared>);

struct Shared {
    queue: Queue,
    process: String,
    board: Arc<Mutex<ProblemAggregator>>,
    observers: Mutex<Vec<Observer>>,
    list: watch::Sender<Arc<ProblemList>>,
}

/// Says what one check finds. Its problems end when it is dropped, except for those in [`memory`].
#[derive(Debug)]
pub struct Reporter {
    board: Weak<Mutex<ProblemAggregator>>,
    origin: Origin,
}

impl Problems {
    /// Starts to renew the list, and to report to other processes.
    pub(crate) fn start(queue: &Queue, tasks: &Tasks) -> Self {
        let problems = Self(Arc::new(Shared {
            queue: queue.clone(),
            process: Uuid::now_v7().simple().to_string(),
            board: Arc::default(),
            observers: Mutex::default(),
            list: watch::Sender::default(),
        }));
        let queue = queue.clone();
        problems.observe(move || {
            let problem = || kinds::NATS_DOWN.about("", "No nats-server is connected.");
            Vec::from_iter((!queue.is_connected()).then(problem))
        });
        tasks.spawn_until_shutdown("list problems", problems.clone().renew());
        problems
    }

    /// Replaces the usual remedies of some kinds by those that fit this installation.
    pub fn use_remedies(&self, remedies: Vec<(&'static kinds::Kind, String)>) {
        self.0.board.lock().remedies = remedies;
    }

    /// A reporter for what only this process may see. Its problems are published to the other processes.
    pub fn reporter(&self) -> Reporter {
        Reporter { board: Arc::downgrade(&self.0.board), origin: Origin::Check(Uuid::now_v7()) }
    }

    /// A reporter for what every gathering process finds by itself, such as a state in the records. No other process is
    /// told, so there may be any number of such problems.
    pub fn local_reporter(&self) -> Reporter {
        Reporter { board: Arc::downgrade(&self.0.board), origin: Origin::Local(Uuid::now_v7()) }
    }

    /// Reports the result of `check` every second. It must be cheap, and must not block.
    pub fn observe(&self, mut check: impl FnMut() -> Vec<Problem> + Send + 'static) {
        let reporter = self.reporter();
        self.0.observers.lock().push(Box::new(move || reporter.set(check())));
    }

    /// Shows the installation as setting up, until `finished` resolves.
    pub async fn set_up_until(&self, finished: impl Future<Output = ()>) {
        self.0.board.lock().is_setting_up = true;
        finished.await;
        self.0.board.lock().is_setting_up = false;
    }

    /// The list, at most a second old. It has the problems of other processes only while [`Self::gather`] runs.
    pub fn list(&self) -> Arc<ProblemList> {
        Arc::clone(&self.0.list.borrow())
    }

    /// The list, as it is renewed every second.
    pub fn watch(&self) -> watch::Receiver<Arc<ProblemList>> {
        self.0.list.subscribe()
    }

    /// Every cause that is seen at this moment, also those that have not lasted long enough to be listed.
    pub fn causes(&self) -> Vec<Problem> {
        self.0.board.lock().causes()
    }

    /// Adds the reports of other processes to the list, until the connection is closed.
    pub async fn gather(self) {
        let reports = match self.0.queue.problem_reports().await {
            Ok(reports) => reports,
            Err(error) => {
                return tracing::warn!(%error, "problems of other processes not received");
            }
        };
        let mut reports = std::pin::pin!(reports);
        while let Some(report) = reports.next().await {
            if let Ok(ProblemReport { process, problems, causes }) = ProblemReport::decode(report)
                && process != self.0.process
            {
                let mut causes: HashMap<_, _> =
                    causes.into_iter().map(|it| (it.problem, it.causes)).collect();
                let problems = problems.into_iter().filter_map(|problem| {
                    let causes = causes.remove(&problem.id).unwrap_or_default();
                    Some(api::problem_from_wire(problem)?.caused_by(causes))
                });
                self.0.board.lock().set(Origin::Process(process), problems, SystemClock.now());
            }
        }
    }

    async fn renew(self) {
        let Shared { queue, board, observers, list, .. } = &*self.0;
        let mut connected_at = Instant::now();
        let mut reported = (Vec::new(), Instant::now());
        loop {
            observers.lock().iter_mut().for_each(|observe| observe());
            if !queue.is_connected() {
                connected_at = Instant::now();
            }
            let (mut renewed, own) = {
                let mut board = board.lock();
                (board.list(SystemClock.now()), board.to_report())
            };
            renewed.is_complete = connected_at.elapsed() >= WARM_UP;
            list.send_replace(Arc::new(renewed));
            let is_due = !own.is_empty() && reported.1.elapsed() >= REPORT_INTERVAL;
            if queue.is_connected() && (is_due || own != reported.0) {
                self.report(&own).await;
                reported = (own, Instant::now());
            }
            sleep(TICK).await;
        }
    }

    async fn report(&self, own: &[Problem]) {
        let own = own.iter().take(MAX_REPORTED);
        let problems = own.clone().map(api::problem_to_wire).collect();
        let causes = own.filter(|it| !it.possible_causes.is_empty());
        let causes = causes
            .map(|it| PossibleCauses { problem: it.id(), causes: it.possible_causes.clone() })
            .collect();
        let report = ProblemReport { process: self.0.process.clone(), problems, causes };
        let sending = self.0.queue.report_problems(report.encode_to_vec().into());
        if !matches!(timeout(TICK, sending).await, Ok(Ok(()))) {
            tracing::debug!("problems not reported to other processes");
        }
    }
}

impl Reporter {
    /// Replaces what this check has reported before.
    pub fn set(&self, problems: impl IntoIterator<Item = Problem>) {
        // The iterator may take locks of its own.
        let problems = Vec::from_iter(problems);
        if let Some(board) = self.board.upgrade() {
            board.lock().set(self.origin.clone(), problems, SystemClock.now());
        }
    }

    /// Like [`Self::set`], for a check that may have failed. Then its listed problems stay, and no new one is listed.
    pub fn set_if_known(&self, problems: Option<Vec<Problem>>) {
        match (problems, self.board.upgrade()) {
            (Some(problems), _) => self.set(problems),
            (None, Some(board)) => {
                board.lock().drop_unlisted_causes(&self.origin, SystemClock.now())
            }
            (None, None) => {}
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if let Some(board) = self.board.upgrade() {
            board.lock().abandon(&self.origin);
        }
    }
}
