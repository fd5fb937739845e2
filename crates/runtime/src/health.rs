//! Tracks whether the services of this process are ready, and the reason if one is not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::Shutdown;

/// How often a service's readiness is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The reason of a service that has not reported yet.
const STARTING: &str = "is starting";

/// The readiness of each service in this process. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Mutex<BTreeMap<&'static str, Readiness>>>);

/// Whether a service can do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// The service is ready.
    Ready,
    /// The service is not ready, for this reason.
    NotReady(String),
}

impl Readiness {
    /// `Ready` if `condition` holds, and otherwise `NotReady` with `reason`.
    pub fn ready_if(condition: bool, reason: &str) -> Self {
        if condition { Self::Ready } else { Self::NotReady(reason.to_owned()) }
    }
}

impl Health {
    /// Registers `service`, initially as not ready.
    pub fn of(&self, service: &'static str) -> ServiceHealth {
        let health = ServiceHealth { service, all: self.clone() };
        health.not_ready(STARTING);
        health
    }

    /// The current readiness of each service.
    pub fn services(&self) -> BTreeMap<&'static str, Readiness> {
        self.0.lock().clone()
    }

    /// Whether there are services, and each has reported whether it is ready.
    pub(crate) fn has_started(&self) -> bool {
        let services = self.0.lock();
        let starting = Readiness::NotReady(STARTING.to_owned());
        !services.is_empty() && services.values().all(|said| *said != starting)
    }
}

/// Reports whether one service is ready. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ServiceHealth {
    service: &'static str,
    all: Health,
}

impl ServiceHealth {
    /// Marks the service as ready.
    pub fn ready(&self) {
        self.set(Readiness::Ready);
    }

    /// Marks the service as not ready, for this reason.
    pub fn not_ready(&self, reason: impl Into<String>) {
        self.set(Readiness::NotReady(reason.into()));
    }

    /// Reports the result of `check` every second until `shutdown`.
    pub async fn follow(self, check: impl Fn() -> Readiness, shutdown: Shutdown) {
        while !shutdown.is_requested() {
            self.set(check());
            tokio::select! {
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
                () = shutdown.requested() => {}
            }
        }
        self.not_ready("is shutting down");
    }

    fn set(&self, readiness: Readiness) {
        self.all.0.lock().insert(self.service, readiness);
    }
}
