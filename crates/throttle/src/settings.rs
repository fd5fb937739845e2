//! The settings of a worker's throttle.

use std::time::Duration;

/// The settings of a throttle, except the address of Redis.
///
/// All workers of a cell must agree on `cell` and `slot_ttl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The name of the cell; the hash tag of every key.
    pub cell: String,
    /// The name of this worker, for people who read the data in Redis. It gets a unique suffix at each start.
    pub worker: String,
    /// How long a slot outlives the last heartbeat of its worker. A heartbeat comes every third of it.
    pub slot_ttl: Duration,
    /// A worker leases at most this time's worth of tokens at once.
    pub lease: Duration,
    /// The timeout of a Redis call, after which it falls back to the local share.
    pub deadline: Duration,
    /// The timeout for connecting to Redis.
    pub connect_timeout: Duration,
    /// The maximum random delay before a worker uses Redis again after an outage, so that workers
    /// do not all return at once. Also the delay before a local share opens.
    pub return_jitter: Duration,
    /// The number of workers to assume until Redis reports it.
    pub assumed_workers: u32,
}

impl Settings {
    /// The defaults for a worker of a cell.
    pub fn for_worker(cell: impl Into<String>, worker: impl Into<String>) -> Self {
        Self { cell: cell.into(), worker: worker.into(), ..Self::default() }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cell: "default".to_owned(),
            worker: "worker".to_owned(),
            slot_ttl: Duration::from_secs(12),
            lease: Duration::from_millis(200),
            deadline: Duration::from_millis(600),
            connect_timeout: Duration::from_secs(1),
            return_jitter: Duration::from_secs(1),
            assumed_workers: 4,
        }
    }
}
