//! Tells systemd when this process has started, and what keeps its services from working.

use std::os::fd::AsFd as _;
use std::time::Duration;

use sd_notify::NotifyState;

use crate::{Health, Readiness, environment};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Whether standard error leads to the journal. The variable alone may be inherited by a process that writes elsewhere.
pub fn logs_to_journal() -> bool {
    let stream = rustix::fs::fstat(std::io::stderr().as_fd()).ok();
    let stream = stream.map(|stream| format!("{}:{}", stream.st_dev, stream.st_ino));
    stream.is_some() && stream == environment("JOURNAL_STREAM")
}

/// Keeps systemd informed, for ever. Does nothing outside a unit with `Type=notify`.
///
/// The unit is active once every service has started, also if one cannot work then, and its status says why. Otherwise
/// systemd would kill a process whose queue is full, and with it the worker that empties the queue.
pub async fn notify_systemd(health: Health) {
    if environment("NOTIFY_SOCKET").is_none() {
        return std::future::pending().await;
    }
    while !health.has_started() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let mut told = status(&health);
    notify(&[NotifyState::Ready, NotifyState::Status(&told)]);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = status(&health);
        if now != told {
            notify(&[NotifyState::Status(&now)]);
            told = now;
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "systemd not notified");
    }
}

/// The line in `systemctl status`.
fn status(health: &Health) -> String {
    let problems = health.services().into_iter().filter_map(|(service, said)| match said {
        Readiness::Ready => None,
        Readiness::NotReady(reason) => Some(format!("{service}: {}", reason.replace('\n', " "))),
    });
    let problems: Vec<String> = problems.collect();
    if problems.is_empty() { "ready".to_owned() } else { problems.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_started_once_each_service_has_and_its_status_names_the_rest() {
        let health = Health::default();
        assert!(!health.has_started());
        let ingest = health.of("ingest");
        let delivery = health.of("delivery");
        delivery.ready();
        assert!(!health.has_started());
        ingest.not_ready("the queue is full");
        assert!(health.has_started());
        assert_eq!(status(&health), "ingest: the queue is full");
        ingest.ready();
        assert_eq!(status(&health), "ready");
    }
}
