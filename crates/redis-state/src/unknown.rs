//! Counts a tenant's requests for unknown ids, so that they can be rate-limited.

use std::time::Duration;

use model::Tenant;

use crate::{History, RedisStateError};

/// The count expires this long after the first unknown id.
const COUNT_TTL: Duration = Duration::from_secs(24 * 3600);

impl History {
    /// Counts an unknown id that `tenant` has named. Returns the total of the current 24 hours.
    pub async fn count_unknown(&self, tenant: &Tenant) -> Result<u64, RedisStateError> {
        let key = self.inner.keys.unknown(tenant);
        let mut count = redis::pipe();
        count.cmd("INCR").arg(&key);
        count.cmd("EXPIRE").arg(&key).arg(COUNT_TTL.as_secs()).arg("NX").ignore();
        let (total,): (u64,) = self.inner.link.run(&count).await?;
        Ok(total)
    }
}
