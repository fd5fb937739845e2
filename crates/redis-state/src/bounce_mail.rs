//! Limits bounce mails to one an hour for each message.

use std::time::Duration;

use model::MessageId;

use crate::{History, RedisStateError};

/// The minimum interval between bounce mails for the same message.
const HOUR: Duration = Duration::from_secs(3600);

/// The failures that the current bounce mail of a message covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BounceMailClaim {
    /// The number of the last failure that it covers.
    pub until: u64,
    /// The time until the next bounce mail may report later failures.
    pub next_in: Duration,
}

impl History {
    /// Claims a bounce mail for the failures of `message` up to number `until`.
    ///
    /// Returns the existing claim if there is one from the last hour. So a retry after a crash
    /// covers the same failures.
    pub async fn claim_bounce_mail(
        &self,
        message: MessageId,
        until: u64,
    ) -> Result<BounceMailClaim, RedisStateError> {
        let key = self.inner.keys.bounce_mail(message);
        let mut claim = redis::pipe();
        claim.cmd("SET").arg(&key).arg(until).arg("EX").arg(HOUR.as_secs()).arg("NX").arg("GET");
        claim.cmd("PTTL").arg(&key);
        let (earlier, left): (Option<u64>, i64) = self.inner.link.run(&claim).await?;
        Ok(BounceMailClaim {
            until: earlier.unwrap_or(until),
            next_in: Duration::from_millis(left.max(0).unsigned_abs()),
        })
    }
}
