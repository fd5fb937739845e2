//! How long records are kept, and how long a call may take.

use std::time::Duration;

/// The settings of the Redis client, except the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The name of the cell; the hash tag of every key.
    pub cell: String,
    /// How long a timeline is kept after its last event.
    pub retention: Duration,
    /// The timeout of a call.
    pub deadline: Duration,
    /// The timeout for connecting.
    pub connect_timeout: Duration,
    /// How long calls fail fast after a Redis failure other than a first timeout, before the next one reconnects.
    pub pause: Duration,
}

impl Settings {
    /// The defaults: timelines are kept for 72 h, and calls time out after 600 ms.
    pub fn for_cell(cell: impl Into<String>) -> Self {
        Self { cell: cell.into(), ..Self::default() }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cell: "default".to_owned(),
            retention: Duration::from_secs(72 * 3600),
            deadline: Duration::from_millis(600),
            connect_timeout: Duration::from_secs(1),
            pause: Duration::from_secs(1),
        }
    }
}
