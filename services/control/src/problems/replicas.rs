//! Finds a nats-server whose replicas are damaged, reports it, and keeps mail away from it (ADR 96).
//!
//! Runs in the leader. Never removes the server's data: the operator replaces it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Problem;
use queue::{Damage, Publisher, Queue};
use records::problems::kinds;
use records::{Leader, Problems};
use runtime::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How often the replicas are compared if no server restarts.
const SCRUB_INTERVAL: Duration = Duration::from_secs(86_400);
/// A scrub older than this starts over if a server restarts. A younger one continues: otherwise no scrub would finish
/// during a rolling restart.
const LONG_SCRUB: Duration = Duration::from_secs(60);
/// How often to look for restarted servers, and the pause after a failed scrub.
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// How long a damaged server can lead after it has won an election.
const STEP_DOWN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between searches for lost tickets.
const SEARCH_INTERVAL: Duration = Duration::from_secs(20);

/// The result of the latest scrub.
type Finding = Option<Damage>;

/// Starts the task, if there are enough replicas for a majority.
pub(crate) fn start(queue: &Queue, problems: &Problems, leader: &Leader, tasks: &Tasks) {
    if queue.replicas() < 3 {
        return;
    }
    let queue = queue.clone();
    let problems = problems.clone();
    let leader = leader.clone();
    tasks.spawn_until_shutdown("scrub replicas", async move {
        loop {
            leader.while_leader(run(&queue, &problems)).await;
        }
    });
}

async fn run(queue: &Queue, problems: &Problems) {
    let (found, finding) = watch::channel(None);
    tokio::join!(
        scrub_regularly(queue, problems, found),
        move_leaders(queue, finding.clone()),
        replace_lost_tickets(queue.publisher(), finding),
    );
}

/// Scrubs whenever a server has restarted. Damage stays reported until the damaged server has restarted, or the next
/// daily scrub finds none.
async fn scrub_regularly(queue: &Queue, problems: &Problems, found: watch::Sender<Finding>) {
    let reporter = problems.reporter();
    loop {
        let ids = server_ids(queue).await;
        let outdated = async {
            sleep(LONG_SCRUB).await;
            wait_for_restart(queue, &ids, None).await;
        };
        let damage = tokio::select! {
            damage = scrub(queue) => damage,
            () = outdated => continue,
        };
        match &damage {
            Some(Damage { server, stream, sequence }) => {
                tracing::error!(server, stream, sequence, "a nats-server has lost stored messages");
            }
            None => tracing::info!("all replicas have the same messages"),
        }
        reporter.set(damage.as_ref().map(problem));
        found.send_replace(damage.clone());
        let server = damage.as_ref().map(|damage| damage.server.as_str());
        let _ = timeout(SCRUB_INTERVAL, wait_for_restart(queue, &ids, server)).await;
    }
}

/// Compares all replicas. Waits for those that are down, which the problem `replicas_missing` reports.
async fn scrub(queue: &Queue) -> Finding {
    let mut scrub = loop {
        match queue.scrub().await {
            Ok(scrub) => break scrub,
            Err(error) => tracing::debug!(%error, "scrub not started, trying again"),
        }
        sleep(POLL_INTERVAL).await;
    };
    loop {
        match scrub.run().await {
            Ok(damage) => return damage,
            Err(error) => tracing::debug!(%error, "scrub interrupted, resuming"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Resolves when `server`, or any server, has another id than in `ids`.
async fn wait_for_restart(queue: &Queue, ids: &BTreeMap<String, String>, server: Option<&str>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let is_new = |(name, id): (&String, &String)| {
            server.is_none_or(|server| server == name) && ids.get(name) != Some(id)
        };
        if server_ids(queue).await.iter().any(is_new) {
            return;
        }
    }
}

async fn server_ids(queue: &Queue) -> BTreeMap<String, String> {
    queue.check().await.map(|status| status.server_ids).unwrap_or_default()
}

async fn move_leaders(queue: &Queue, mut finding: watch::Receiver<Finding>) {
    while let Some(server) = damaged_server(&mut finding).await {
        if let Err(error) = queue.move_leaders_from(&server).await {
            tracing::debug!(%error, server, "leaders not moved, trying again");
        }
        sleep(STEP_DOWN_INTERVAL).await;
    }
}

/// Waits until a server is damaged, and returns its name.
async fn damaged_server(finding: &mut watch::Receiver<Finding>) -> Option<String> {
    let damage = finding.wait_for(Option::is_some).await.ok()?;
    damage.as_ref().map(|damage| damage.server.clone())
}

/// Workers read tickets from any replica, and remove those that a damaged one has skipped. So lost tickets are searched
/// while a server is damaged, and after each scrub.
async fn replace_lost_tickets(publisher: Publisher, mut finding: watch::Receiver<Finding>) {
    while finding.changed().await.is_ok() {
        loop {
            let is_damaged = finding.borrow_and_update().is_some();
            let began = Instant::now();
            match publisher.replace_lost_tickets().await {
                Ok(_) if !is_damaged => break,
                Ok(replaced) => tracing::info!(replaced, "looked for lost tickets"),
                Err(error) => {
                    tracing::debug!(%error, "search for lost tickets failed, trying later")
                }
            }
            sleep(SEARCH_INTERVAL.max(began.elapsed() * 4)).await;
        }
    }
}

fn problem(Damage { server, stream, sequence }: &Damage) -> Problem {
    let summary = format!(
        "The nats-server {server} cannot read messages that the other servers have, such as number {sequence} of {stream}."
    );
    kinds::REPLICA_DAMAGED.about(server, summary)
}
