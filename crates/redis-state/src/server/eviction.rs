//! Checks how full Redis is, that it does not evict keys, and that its version has the necessary commands.

use redis::InfoDict;

use crate::{History, RedisStateError};

/// The only policy that never drops a key before it expires.
const NO_EVICTION: &str = "noeviction";
/// The first major version with `SET NX GET` and `PEXPIRE NX`.
const MIN_MAJOR_VERSION: u32 = 7;

impl History {
    /// Redis counts as full at or above this [fullness](Self::fullness). Keys expire all the time,
    /// so it rarely stays at 1.
    pub const FULL: f64 = 0.98;

    /// The bytes that Redis uses, and its limit: `maxmemory`, or else the memory of its machine. The limit is `None`
    /// if Redis reports neither.
    pub async fn memory(&self) -> Result<(u64, Option<u64>), RedisStateError> {
        let memory: InfoDict = self.inner.link.probe(redis::cmd("INFO").arg("memory")).await?;
        let bytes = |field| memory.get::<u64>(field).filter(|bytes| *bytes > 0);
        let limit = bytes("maxmemory").or(bytes("total_system_memory"));
        Ok((bytes("used_memory").unwrap_or_default(), limit))
    }

    /// The policy by which Redis drops keys when its memory is full. `None`: it drops none.
    ///
    /// Uses `INFO`, because managed servers often forbid `CONFIG`.
    pub async fn eviction(&self) -> Result<Option<String>, RedisStateError> {
        let mut ask = redis::pipe();
        ask.cmd("INFO").arg("memory");
        let (memory,): (InfoDict,) = self.inner.link.run(&ask).await?;
        let is_bounded = memory.get::<u64>("maxmemory").is_none_or(|limit| limit > 0);
        let policy = memory.get::<String>("maxmemory_policy");
        Ok(policy.filter(|policy| is_bounded && policy != NO_EVICTION))
    }

    /// The fraction of `maxmemory` that Redis uses. At 1 or more, it rejects writes. 0 if it has no
    /// limit.
    pub async fn fullness(&self) -> Result<f64, RedisStateError> {
        let mut ask = redis::pipe();
        ask.cmd("INFO").arg("memory");
        let (memory,): (InfoDict,) = self.inner.link.run(&ask).await?;
        let limit = memory.get::<f64>("maxmemory").filter(|limit| *limit > 0.0);
        let used = memory.get::<f64>("used_memory");
        Ok(used.zip(limit).map_or(0.0, |(used, limit)| used / limit))
    }

    /// The version of Redis, if it lacks necessary commands. `None`: it has them.
    pub async fn outdated_version(&self) -> Result<Option<String>, RedisStateError> {
        let mut ask = redis::pipe();
        ask.cmd("INFO").arg("server");
        let (server,): (InfoDict,) = self.inner.link.run(&ask).await?;
        let version = server.get::<String>("redis_version");
        Ok(version.filter(|version| is_outdated(version)))
    }
}

fn is_outdated(version: &str) -> bool {
    let major = version.split('.').next().unwrap_or_default();
    major.parse::<u32>().is_ok_and(|major| major < MIN_MAJOR_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_7_are_outdated() {
        for (version, outdated) in [
            ("6.0.16", true),
            ("6.2.14", true),
            ("7.0.15", false),
            ("10.1.0", false),
            ("unstable", false),
        ] {
            assert_eq!(is_outdated(version), outdated, "{version}");
        }
    }
}
