//! Limits connections according to the process's file descriptor limit.
//!
//! Without this, a worker with a low limit would fail in many places at once, and would blame DNS or MX hosts.

use std::time::Duration;

use fair_queue::{FairPermit, FairSemaphore, Flow};
use tokio::time::timeout;

use super::admission::HostHealth;

/// File descriptors reserved for NATS, Redis and the rest of the process.
const RESERVED_FILES: usize = 128;
/// This many connections are allowed however low the limit is.
const MIN_CONNECTIONS: usize = 16;
/// How long a connection waits before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// Shares the open connections by fair queuing. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    free: FairSemaphore,
    max_connections: usize,
}

/// The permit for one connection. Dropping it releases it.
#[derive(Debug, Default)]
pub(crate) struct FilePermit {
    _permit: Option<FairPermit>,
}

impl Files {
    /// Connections get half of the `limit` of open files, after the reserve. DNS gets a quarter.
    pub(crate) fn within(limit: usize) -> Self {
        let max_connections = (limit.saturating_sub(RESERVED_FILES) / 2).max(MIN_CONNECTIONS);
        Self { free: FairSemaphore::new(max_connections as u64), max_connections }
    }

    /// Waits for a permit for one connection to an MX host with this `health`.
    pub(crate) async fn open(&self, health: HostHealth) -> FilePermit {
        let flow = Flow { is_proven: health == HostHealth::Prompt, ..routing::current_flow() };
        let opening = self.free.acquire(flow, 1);
        tokio::pin!(opening);
        let permit = match timeout(WARN_AFTER, &mut opening).await {
            Ok(permit) => permit,
            Err(_) => {
                tracing::warn!(
                    connections = self.max_connections,
                    "connections wait because the limit of open files is reached: raise it (LimitNOFILE in systemd, \
                     ulimit -Hn)"
                );
                opening.await
            }
        };
        FilePermit { _permit: Some(permit) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn dead_hosts_leave_open_files_for_prompt_hosts_and_other_tenants() {
        let files = Files::within(RESERVED_FILES + 2 * 90);
        let mut open = Vec::new();
        for (tenant, health, expected) in [
            ("acme", HostHealth::Unknown, 60),
            ("acme", HostHealth::Prompt, 67),
            ("shop", HostHealth::Unknown, 72),
        ] {
            let tenant = Some(tenant.parse().unwrap());
            let flow = Flow { tenant, ..Flow::of_class(model::Class::Bulk) };
            let opening = || routing::on_behalf_of(flow.clone(), files.open(health));
            while let Ok(file) = timeout(WARN_AFTER * 2, opening()).await {
                open.push(file);
            }
            assert_eq!(open.len(), expected);
        }
        open.clear();
        assert!(timeout(WARN_AFTER, files.open(HostHealth::Unknown)).await.is_ok());
    }
}
