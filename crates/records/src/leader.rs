//! Chooses one of the processes of a service for the work that only one should do (ADR 71).
//!
//! The leader has a lease in the bucket `leaders`. It renews the lease, and releases it at shutdown.
//!
//! A frozen process can still believe that it leads. So the lease only saves work: every write of a leader must be
//! conditional, or safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use model::{Clock, Timestamp};
use queue::BucketName;
use runtime::{Shutdown, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use uuid::Uuid;

use crate::{Directory, Kind, Records};

/// If the leader dies, another process takes over after this time.
const LEASE: Duration = Duration::from_secs(15);
const RENEWAL: Duration = Duration::from_secs(5);
/// How often the other processes look whether the lease is free, and the pause after a failed write.
const TICK: Duration = Duration::from_millis(500);
/// How long a shutdown waits for the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Knows whether this process leads. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Leader(watch::Receiver<bool>);

impl Leader {
    /// Competes with the other processes of `service`, until the shutdown of `tasks`.
    pub async fn start(
        records: &Records,
        service: &'static str,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Self {
        let leases = records.follow().await;
        let (leads, leader) = watch::channel(false);
        let candidate =
            LeaseCandidate { service, id: Uuid::now_v7(), leases, clock: Arc::clone(clock), leads };
        tasks.spawn_draining("keep the lease", candidate.run(tasks.shutdown().clone()));
        Self(leader)
    }

    /// Whether this process leads at this moment.
    pub fn is_leader(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until this process leads, and runs `work`. Drops it and returns `None` if the lead is lost.
    pub async fn while_leader<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut leads = self.0.clone();
        if leads.wait_for(|leads| *leads).await.is_err() {
            // The process is shutting down.
            return std::future::pending().await;
        }
        tokio::select! {
            biased;
            _ = leads.wait_for(|leads| !*leads) => None,
            output = work => Some(output),
        }
    }
}

/// The record of a service's leader. Stored as `<holder> <until>`.
#[derive(Debug, PartialEq)]
struct Lease {
    holder: Uuid,
    until: Timestamp,
}

impl Kind for Lease {
    const BUCKET: BucketName = BucketName::Leaders;

    fn owns(key: &str) -> bool {
        !key.starts_with(crate::kind::RUNS)
    }

    fn from_stored(_: &str, bytes: &Bytes) -> Result<Self, String> {
        let read = || {
            let (holder, until) = std::str::from_utf8(bytes).ok()?.split_once(' ')?;
            Some(Self { holder: holder.parse().ok()?, until: until.parse().ok()? })
        };
        read().ok_or_else(|| "is not a lease".to_owned())
    }

    fn to_stored(&self) -> Vec<u8> {
        format!("{} {}", self.holder, self.until).into_bytes()
    }
}

impl Lease {
    /// Whether `process` must wait. A lease that ends far in the future comes from a wrong clock, and stops nobody.
    fn is_held_by_another(&self, process: Uuid, now: Timestamp) -> bool {
        self.holder != process && now < self.until && self.until <= now + 2 * LEASE
    }
}

/// This process, as it competes for the lease.
struct LeaseCandidate {
    service: &'static str,
    id: Uuid,
    leases: Directory<Lease>,
    clock: Arc<dyn Clock>,
    leads: watch::Sender<bool>,
}

impl LeaseCandidate {
    async fn run(self, shutdown: Shutdown) {
        shutdown.token().run_until_cancelled(self.acquire_or_renew()).await;
        self.leads.send_replace(false);
        if let Err(error) =
            timeout(RELEASE_TIMEOUT, self.release()).await.context("no response in time").flatten()
        {
            tracing::debug!(%error, "lease not released, it ends by itself");
        }
    }

    /// Takes the lease when it is free, and renews it. Goes on leading after a failed renewal until the lease ends.
    async fn acquire_or_renew(&self) {
        let mut ends_at = Instant::now();
        let mut has_warned = false;
        loop {
            let began = Instant::now();
            let deadline = if *self.leads.borrow() { ends_at } else { began + LEASE };
            match timeout_at(deadline, self.claim()).await.context("no response in time").flatten()
            {
                Ok(true) => {
                    ends_at = began + LEASE;
                    has_warned = false;
                    self.set(true);
                    sleep_until(began + RENEWAL).await;
                    continue;
                }
                Ok(false) => (ends_at, has_warned) = (began, false),
                Err(_) if has_warned => {}
                Err(error) => {
                    has_warned = true;
                    let error = format!("{error:#}");
                    tracing::warn!(
                        service = self.service,
                        error,
                        "lease of the leader not stored, trying again"
                    );
                }
            }
            if Instant::now() + TICK >= ends_at {
                self.set(false);
            }
            sleep(TICK).await;
        }
    }

    /// Stores the lease of this process. Returns `false` if another process has it.
    async fn claim(&self) -> anyhow::Result<bool> {
        let now = self.clock.now();
        let cached = self.leases.get(self.service).and_then(|record| record.value.ok());
        if cached.is_some_and(|lease| lease.is_held_by_another(self.id, now)) {
            return Ok(false);
        }
        // The bucket decides, not the cache: a nats-server may have lost the revision that the cache has.
        let take = |stored: Option<&Lease>| match stored {
            Some(lease) if lease.is_held_by_another(self.id, now) => Err(()),
            Some(_) | None => Ok(Lease { holder: self.id, until: now + LEASE }),
        };
        Ok(self.leases.update(self.service, take).await?.is_ok())
    }

    async fn release(&self) -> anyhow::Result<()> {
        if let Some(record) = self.leases.get(self.service)
            && record.value.is_ok_and(|lease| lease.holder == self.id)
        {
            self.leases.remove(self.service, record.revision).await?;
        }
        Ok(())
    }

    fn set(&self, leads: bool) {
        match (self.leads.send_replace(leads), leads) {
            (false, true) => tracing::info!(service = self.service, "this process leads"),
            (true, false) => tracing::info!(service = self.service, "this process no longer leads"),
            (true, true) | (false, false) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_excludes_only_others_and_only_for_its_time() {
        let own = Uuid::now_v7();
        let other = Uuid::now_v7();
        let now = Timestamp::UNIX_EPOCH;
        let lease = Lease { holder: own, until: now + LEASE };
        assert_eq!(Lease::from_stored("control", &lease.to_stored().into()).as_ref(), Ok(&lease));
        assert!(lease.is_held_by_another(other, now) && !lease.is_held_by_another(own, now));
        assert!(!lease.is_held_by_another(other, now + LEASE), "it has ended");
        assert!(
            !lease.is_held_by_another(other, now - Duration::from_secs(3600)),
            "the holder's clock is wrong"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn work_runs_only_while_the_process_leads() {
        let (leads, leader) = watch::channel(false);
        let leader = Leader(leader);
        assert!(timeout(LEASE, leader.while_leader(async {})).await.is_err());
        leads.send_replace(true);
        assert_eq!(leader.while_leader(async { 1 }).await, Some(1));
        let losing = async {
            leads.send_replace(false);
            sleep(LEASE).await;
        };
        assert_eq!(leader.while_leader(losing).await, None);
    }
}
