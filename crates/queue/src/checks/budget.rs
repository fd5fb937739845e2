//! Checks that the servers have room for the configured sizes of the streams.
//!
//! After its disk was full, a nats-server needs a restart, so this must not happen. Ready jobs and events have
//! limits, and these may use at most half of a server's storage. The other half is for deferred jobs and bodies,
//! which have no limit, and for the smaller streams, whose limits add up to 19/32 of `nats.event_bytes`.

use model::ByteSize;

use crate::{Settings, SetupError};

/// Refuses limits that add up to more than half of the smallest server's storage. With as many
/// replicas as servers, each server stores all data.
pub(crate) fn check(settings: &Settings, smallest_storage: u64) -> Result<(), SetupError> {
    let (ready, events) = (settings.ready_bytes, settings.event_bytes);
    if ready.0.saturating_add(events.0) <= smallest_storage / 2 {
        return Ok(());
    }
    Err(SetupError::OverBudget { ready, events, half: ByteSize(smallest_storage / 2) })
}
