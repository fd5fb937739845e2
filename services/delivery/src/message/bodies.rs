//! Holds shared bodies while they are sent. Each body is in memory once, for any number of sessions. The memory for
//! all large ones is limited.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use queue::QueueError;
use tokio::sync::{Mutex as AsyncMutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// One permit of the semaphore, in bytes.
const KIB: usize = 1024;
/// A body up to this size needs no permit, like one inside its job. Otherwise a few large messages to a slow server would
/// hold up every campaign.
const SMALL_BYTES: u64 = 256 << 10;
/// How long a session waits for memory, or for another session that reads the same body. Shorter
/// than a server's command timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Reads bodies that are kept outside their jobs.
#[derive(Debug)]
pub(crate) struct Bodies {
    memory: Arc<Semaphore>,
    kib: usize,
    in_memory: Mutex<HashMap<String, Arc<Entry>>>,
}

/// A body, cached while any session uses it. The first session reads it, and the others wait.
type Entry = AsyncMutex<Weak<LoadedBody>>;

/// A body and its memory permit.
#[derive(Debug)]
struct LoadedBody {
    bytes: Bytes,
    _memory: Option<OwnedSemaphorePermit>,
}

/// A reference to a body that can back a `Bytes`.
struct BodyRef(Arc<LoadedBody>);

impl AsRef<[u8]> for BodyRef {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

/// Why a body is not available.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum BodyError {
    /// Timed out waiting for memory, or for another session's read.
    #[error("the memory limit for large bodies is reached")]
    NoMemory,
    /// The read from the queue failed.
    #[error(transparent)]
    Read(#[from] Arc<QueueError>),
    /// The queue does not have the body.
    #[error("the stored body is gone")]
    Gone,
    /// The stored bytes are damaged.
    #[error("the stored body is damaged")]
    Corrupt,
}

impl Bodies {
    /// Limits all large bodies together to `bytes`. A larger body is loaded alone.
    pub(crate) fn new(bytes: u64) -> Self {
        let kib = usize::try_from(bytes).unwrap_or(usize::MAX) / KIB;
        let kib = kib.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self { memory: Arc::new(Semaphore::new(kib)), kib, in_memory: Mutex::default() }
    }

    /// The body `name`, of `size` bytes. Awaits `read` only if the body is not in memory.
    pub(crate) async fn get(
        &self,
        name: &str,
        size: u64,
        read: impl Future<Output = Result<Bytes, BodyError>>,
    ) -> Result<Bytes, BodyError> {
        let entry = self.entry(name);
        let Ok(mut body) = timeout(WAIT_TIMEOUT, entry.lock()).await else {
            return Err(BodyError::NoMemory);
        };
        if let Some(loaded) = body.upgrade() {
            return Ok(Bytes::from_owner(BodyRef(loaded)));
        }
        let memory = match size <= SMALL_BYTES {
            true => None,
            false => Some(self.reserve(size).await?),
        };
        let loaded = Arc::new(LoadedBody { bytes: read.await?, _memory: memory });
        *body = Arc::downgrade(&loaded);
        Ok(Bytes::from_owner(BodyRef(loaded)))
    }

    async fn reserve(&self, size: u64) -> Result<OwnedSemaphorePermit, BodyError> {
        let kib = usize::try_from(size).unwrap_or(usize::MAX).div_ceil(KIB);
        let kib = u32::try_from(kib.clamp(1, self.kib)).unwrap_or(u32::MAX);
        let memory = timeout(WAIT_TIMEOUT, Arc::clone(&self.memory).acquire_many_owned(kib)).await;
        memory.ok().and_then(Result::ok).ok_or(BodyError::NoMemory)
    }

    /// Finds or creates the entry for `name`. Removes unused entries.
    fn entry(&self, name: &str) -> Arc<Entry> {
        let mut entries = self.in_memory.lock();
        let is_used = |entry: &Arc<Entry>| {
            let is_requested = Arc::strong_count(entry) > 1;
            is_requested || entry.try_lock().is_ok_and(|body| body.strong_count() > 0)
        };
        entries.retain(|_, entry| is_used(entry));
        Arc::clone(entries.entry(name.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn body() -> Bytes {
        Bytes::from(vec![b'x'; MIB as usize])
    }

    #[tokio::test]
    async fn a_shared_body_is_read_once() {
        let (bodies, reads) = (Bodies::new(MIB), AtomicUsize::new(0));
        let read = || async {
            reads.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            Ok(body())
        };
        let sending = join_all((0..100).map(|_| bodies.get("a", MIB, read()))).await;
        assert!(sending.iter().all(|sent| sent.as_ref().unwrap().len() == MIB as usize));
        assert_eq!(reads.load(Ordering::Relaxed), 1);
        drop(sending);
        bodies.get("a", MIB, read()).await.unwrap();
        assert_eq!(reads.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn bodies_stay_within_the_memory_limit() {
        let bodies = Bodies::new(2 * MIB);
        let read = || async { Ok(body()) };
        let first = bodies.get("a", MIB, read()).await.unwrap();
        let _second = bodies.get("b", MIB, read()).await.unwrap();
        let third = bodies.get("c", MIB, read()).await;
        assert!(matches!(third, Err(BodyError::NoMemory)));
        drop(first);
        let third = bodies.get("c", MIB, read()).await.unwrap();
        drop((third, _second));
        // A body above the limit is loaded alone.
        assert!(bodies.get("d", 100 * MIB, read()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_newsletter_does_not_wait_for_large_bodies() {
        let bodies = Bodies::new(MIB);
        let _large = bodies.get("large", MIB, async { Ok(body()) }).await.unwrap();
        let small = bodies.get("small", 50 << 10, async { Ok(body().slice(..50 << 10)) }).await;
        assert!(small.is_ok());
    }

    #[tokio::test]
    async fn a_failed_read_is_not_cached() {
        let bodies = Bodies::new(MIB);
        let failed = bodies.get("a", MIB, async { Err(BodyError::Corrupt) }).await;
        assert!(failed.is_err());
        assert!(bodies.get("a", MIB, async { Ok(body()) }).await.is_ok());
    }
}
