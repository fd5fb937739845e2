//! Finds a nats-server whose replicas are damaged, reports it, and keeps mail away from it (ADR 96).
//!
//! Runs in the leader. Never removes the server's data: the operator replaces it.

use std::collections::BTreeMap;
use std::time::Duration;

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

/// The name of the damaged server, if there is one.
type Finding = Option<String>;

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
        find_damage(queue, problems, found),
        move_leaders(queue, finding.clone()),
        replace_lost_tickets(queue.publisher(), finding),
    );
}

/// Scrubs the replicas, except while a server cannot write. Such a server keeps its leaderships and delivers no jobs,
/// so it counts as damaged until it restarts.
async fn find_damage(queue: &Queue, problems: &Problems, found: watch::Sender<Finding>) {
    let reporter = problems.reporter();
    let report = |damage: Option<(String, String)>| {
        let server = damage.as_ref().map(|(server, _)| server.clone());
        reporter
            .set(damage.map(|(server, summary)| kinds::REPLICA_DAMAGED.about(&server, summary)));
        found.send_replace(server);
    };
    loop {
        let (server, error, ids) = tokio::select! {
            () = scrub_regularly(queue, &report) => return,
            failed = wait_for_write_error(queue, &found) => failed,
        };
        tracing::error!(server, error, "a nats-server cannot write");
        let summary = format!(
            "The nats-server {server} cannot write: {error}. If its disk is only full, free space and restart it."
        );
        report(Some((server.clone(), summary)));
        wait_for_restart(queue, &ids, Some(&server)).await;
    }
}

/// Waits until one server cannot write, and all others are sound. Returns its name, its error, and the ids of all.
async fn wait_for_write_error(
    queue: &Queue,
    found: &watch::Sender<Finding>,
) -> (String, String, BTreeMap<String, String>) {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Ok(mut status) = queue.check().await
            && let Some((server, error)) = status.write_errors.pop_first()
            && status.write_errors.is_empty()
            && status.unreachable.is_none()
            && found.borrow().is_none()
        {
            return (server, error, status.server_ids);
        }
    }
}

/// Scrubs whenever a server has restarted. Damage stays reported until the damaged server has restarted, or the next
/// daily scrub finds none. `report` gets the server's name and a summary.
async fn scrub_regularly(queue: &Queue, report: &(dyn Fn(Option<(String, String)>) + Sync)) {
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
        report(damage.as_ref().map(|damage| (damage.server.clone(), summary(damage))));
        let server = damage.as_ref().map(|damage| damage.server.as_str());
        let _ = timeout(SCRUB_INTERVAL, wait_for_restart(queue, &ids, server)).await;
    }
}

/// Compares all replicas. Waits for those that are down, which the problem `replicas_missing` reports.
async fn scrub(queue: &Queue) -> Option<Damage> {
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
    finding.wait_for(Option::is_some).await.ok()?.clone()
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

fn summary(Damage { server, stream, sequence }: &Damage) -> String {
    format!(
        "The nats-server {server} cannot read messages that the other servers have, such as number {sequence} of {stream}."
    )
}
