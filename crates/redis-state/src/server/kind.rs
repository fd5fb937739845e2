//! Checks that Redis is of a kind that Postrider can use, and that it can write.

use std::fmt;

use redis::InfoDict;

use crate::{History, RedisStateError};

/// A kind of Redis server that responds, but that Postrider cannot use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrongKind {
    /// A node of a Redis Cluster.
    Cluster,
    /// A Sentinel that is configured as if it were the data server.
    Sentinel,
    /// A replica. After a failover, this can resolve itself.
    Replica,
}

impl fmt::Display for WrongKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "a Redis Cluster",
            Self::Sentinel => "a Sentinel",
            Self::Replica => "a replica",
        })
    }
}

impl History {
    /// Whether the last write to its append-only file has failed. Redis then refuses all writes.
    pub async fn cannot_write(&self) -> Result<bool, RedisStateError> {
        let info: InfoDict = self.inner.link.probe(redis::cmd("INFO").arg("persistence")).await?;
        Ok(info.get::<String>("aof_last_write_status").is_some_and(|status| status != "ok"))
    }

    /// The kind of server, unless it is a single primary. Uses `INFO`, because managed servers often forbid `CONFIG`.
    pub async fn wrong_kind(&self) -> Result<Option<WrongKind>, RedisStateError> {
        let info: InfoDict = self.inner.link.probe(&redis::cmd("INFO")).await?;
        let text = |field| info.get::<String>(field);
        // Valkey calls the field `server_mode`.
        let mode = text("redis_mode").or_else(|| text("server_mode"));
        Ok(match (mode.as_deref(), text("role").as_deref()) {
            (Some("cluster"), _) => Some(WrongKind::Cluster),
            (Some("sentinel"), _) => Some(WrongKind::Sentinel),
            (_, Some("slave")) => Some(WrongKind::Replica),
            _ => None,
        })
    }
}
