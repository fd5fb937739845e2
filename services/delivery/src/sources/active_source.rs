//! The runtime state of a source in this worker: its connector and its health.

use std::sync::atomic::{AtomicBool, Ordering};

use model::{Source, Timestamp};
use parking_lot::Mutex;

use crate::connect::Connector;
use crate::connect::dial::SourceFault;
use crate::judge::relay::RelayReplies;

/// A source with its connector and health state.
pub(crate) struct ActiveSource {
    pub(crate) connector: Connector,
    /// The relay's recent replies, if the source is a relay.
    pub(crate) answers: Option<RelayReplies>,
    /// Whether `outage` is empty. Each job reads this for each source of its pool.
    works: AtomicBool,
    /// The last error, and the time of the first.
    outage: Mutex<Option<(SourceFault, Timestamp)>>,
}

impl ActiveSource {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            answers: connector.relay().map(|_| RelayReplies::default()),
            connector,
            works: AtomicBool::new(true),
            outage: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &Source {
        &self.connector.source
    }

    /// Whether it may get new connections.
    pub(crate) fn works(&self) -> bool {
        self.works.load(Ordering::Relaxed)
    }

    /// Why it does not work, and since when.
    pub(crate) fn outage(&self) -> Option<(SourceFault, Timestamp)> {
        self.outage.lock().clone()
    }

    /// Takes the source out of use until a test succeeds.
    pub(crate) fn fail(&self, fault: SourceFault, now: Timestamp) {
        let fault = SourceFault(model::without_addresses(&fault.0));
        let mut outage = self.outage.lock();
        if outage.is_none() {
            tracing::warn!(source = %self.name(), problem = %fault, "source does not work, skipping it");
        }
        let since = outage.as_ref().map_or(now, |(_, since)| *since);
        *outage = Some((fault, since));
        self.works.store(false, Ordering::Relaxed);
    }

    /// Whether a connection that broke is this source's fault. Tests the source, unless it is known to be down.
    pub(crate) async fn is_at_fault(&self, now: Timestamp) -> bool {
        if self.works()
            && let Err(fault) = self.connector.check().await
        {
            self.fail(fault, now);
        }
        !self.works()
    }

    pub(super) fn recover(&self) {
        let mut outage = self.outage.lock();
        *outage = None;
        self.works.store(true, Ordering::Relaxed);
        tracing::info!(source = %self.name(), "source works again");
    }
}
