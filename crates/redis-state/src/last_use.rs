//! When each API key was last used.

use std::time::Duration;

use model::Timestamp;

use crate::{History, RedisStateError};

/// How long the time of the last use is kept.
const LAST_USE_TTL: Duration = Duration::from_secs(366 * 86_400);

impl History {
    /// Records that the API keys with these digests were used at `time`.
    pub async fn record_uses(
        &self,
        digests: &[[u8; 32]],
        time: Timestamp,
    ) -> Result<(), RedisStateError> {
        if digests.is_empty() {
            return Ok(());
        }
        let mut write = redis::pipe();
        for digest in digests {
            write
                .cmd("SET")
                .arg(self.inner.keys.last_use(digest))
                .arg(time.as_second())
                .arg("EX")
                .arg(LAST_USE_TTL.as_secs())
                .ignore();
        }
        self.inner.link.run(&write).await
    }

    /// When each of these API keys was last used. `None`: not known.
    pub async fn last_uses(
        &self,
        digests: &[[u8; 32]],
    ) -> Result<Vec<Option<Timestamp>>, RedisStateError> {
        if digests.is_empty() {
            return Ok(Vec::new());
        }
        let mut ask = redis::pipe();
        let asked = ask.cmd("MGET");
        for digest in digests {
            asked.arg(self.inner.keys.last_use(digest));
        }
        let (uses,): (Vec<Option<i64>>,) = self.inner.link.run(&ask).await?;
        let time = |second: Option<i64>| Timestamp::from_second(second?).ok();
        Ok(uses.into_iter().map(time).collect())
    }
}
