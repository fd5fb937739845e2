//! The section `[redis]`.

use std::time::Duration;

use model::parse_nonzero_duration;
use runtime::{ConfigError, Faults};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The section as it is written.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawRedis {
    /// The server: redis://host:port, redis://user:password@host:port, rediss:// for TLS, redis+unix:///path for a socket.
    pub url: String,
    /// The name of this installation. All its keys in Redis begin with it. Use the same value in every process.
    pub cell: String,
    /// How long timelines are kept.
    pub retention: String,
}

impl Default for RawRedis {
    fn default() -> Self {
        Self {
            url: "redis://127.0.0.1:6379".into(),
            cell: "postrider".into(),
            retention: "3d".into(),
        }
    }
}

/// Shared limits, completion records and timelines.
#[derive(Debug, Clone)]
pub struct Redis {
    /// The server.
    pub url: String,
    /// The name of this installation.
    pub cell: String,
    /// How long timelines are kept.
    pub retention: Duration,
}

impl TryFrom<RawRedis> for Redis {
    type Error = ConfigError;

    fn try_from(raw: RawRedis) -> Result<Self, ConfigError> {
        let mut faults = Faults::new("redis");
        let retention = faults.check("retention", parse_nonzero_duration(&raw.retention));
        let retention = faults.within(
            "retention",
            retention,
            Duration::from_secs(60)..=Duration::from_secs(366 * 86_400),
            "must be from 1min to 366d",
        );
        // Errors omit the URL, which may hold a password.
        let schemes = ["redis://", "rediss://", "redis+unix://", "unix://"];
        if !schemes.iter().any(|scheme| raw.url.starts_with(scheme)) {
            let problem = format!("must begin with one of {}", schemes.join(", "));
            faults.add("url", problem);
        } else {
            faults.check("url", redis_state::check_url(&raw.url));
        }
        let name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if raw.cell.is_empty() || !raw.cell.chars().all(name) {
            faults.add("cell", "must be made of a-z, 0-9 and '-'");
        }
        faults.finish(retention.map(|retention| Self { url: raw.url, cell: raw.cell, retention }))
    }
}
