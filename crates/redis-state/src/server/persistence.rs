//! Checks whether Redis keeps its data over a restart.

use redis::InfoDict;

use crate::{History, RedisStateError};

/// The persistence mode of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// Redis is loading its data from disk, and refuses reads and writes until it has finished.
    Loading,
    /// Redis logs every write in an append-only file.
    Kept,
    /// Redis keeps at most snapshots. A restart loses the writes since the last one.
    Lost,
}

impl History {
    /// Reads the persistence mode of Redis. Uses `INFO`, because managed servers often forbid
    /// `CONFIG`.
    pub async fn persistence(&self) -> Result<Persistence, RedisStateError> {
        let mut ask = redis::pipe();
        ask.cmd("INFO").arg("persistence");
        let (info,): (InfoDict,) = self.inner.link.run(&ask).await?;
        let is_set = |field| info.get::<u8>(field) == Some(1);
        Ok(match (is_set("loading"), is_set("aof_enabled")) {
            (true, _) => Persistence::Loading,
            (false, true) => Persistence::Kept,
            (false, false) => Persistence::Lost,
        })
    }
}
