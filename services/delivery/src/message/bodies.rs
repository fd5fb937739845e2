//! Holds shared bodies while they are sent. Each body is in memory once, for any number of sessions. The memory for
//! all large ones is limited, and no tenant gets all of it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fair_queue::{FairPermit, FairSemaphore, Flow};
use model::{Class, Tenant};
use parking_lot::Mutex;
use queue::QueueError;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, timeout, timeout_at};

/// A body up to this size needs no permit, like one inside its job. Otherwise a few large messages to a slow server would
/// hold up every campaign.
const SMALL_BYTES: u64 = 256 << 10;
/// How long a session waits for another session that reads the same body. Shorter than an SMTP server's command timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// If a tenant has been granted no memory for this long, its bodies are stuck at slow servers.
/// Sessions then stop waiting for its memory, because they would block connections that other mail
/// needs.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Reads bodies that are kept outside their jobs.
#[derive(Debug)]
pub(crate) struct Bodies {
    /// One permit is a byte.
    memory: FairSemaphore,
    /// When each tenant that holds memory was last granted some.
    last_grants: Mutex<HashMap<Tenant, Weak<LastGrant>>>,
    in_memory: Mutex<HashMap<String, Arc<Entry>>>,
}

type LastGrant = Mutex<Instant>;

/// The memory of one body.
#[derive(Debug)]
struct Reserved {
    _last_grant: Arc<LastGrant>,
    _permit: FairPermit,
}

/// A body, cached while any session uses it. The first session reads it, and the others wait.
type Entry = AsyncMutex<Weak<LoadedBody>>;

/// A body and its memory permit.
#[derive(Debug)]
struct LoadedBody {
    bytes: Bytes,
    _memory: Option<Reserved>,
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
    /// Limits all large bodies together to `bytes`, and those of a tenant to two thirds. A larger body counts as two thirds.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            memory: FairSemaphore::new(bytes),
            last_grants: Mutex::default(),
            in_memory: Mutex::default(),
        }
    }

    /// The body `name` of `tenant`, of `size` bytes. Awaits `read` only if the body is not in memory.
    pub(crate) async fn get(
        &self,
        tenant: &Tenant,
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
        let memory = if is_large(size) {
            Some(self.reserve(tenant, size).await.ok_or(BodyError::NoMemory)?)
        } else {
            None
        };
        let loaded = Arc::new(LoadedBody { bytes: read.await?, _memory: memory });
        *body = Arc::downgrade(&loaded);
        Ok(Bytes::from_owner(BodyRef(loaded)))
    }

    /// Waits for `size` bytes, by fair queuing among tenants.
    async fn reserve(&self, tenant: &Tenant, size: u64) -> Option<Reserved> {
        // One flow for both classes. Otherwise one tenant could take the reserve, too.
        let flow = Flow { tenant: Some(tenant.clone()), ..Flow::of_class(Class::Bulk) };
        let last_grant = self.last_grant(tenant);
        let stuck_at = *last_grant.lock() + STUCK_AFTER;
        let permit = timeout_at(stuck_at, self.memory.acquire(flow, size)).await.ok()?;
        *last_grant.lock() = Instant::now();
        Some(Reserved { _last_grant: last_grant, _permit: permit })
    }

    /// Finds or creates the record of `tenant`. Removes unused records.
    fn last_grant(&self, tenant: &Tenant) -> Arc<LastGrant> {
        let mut last_grants = self.last_grants.lock();
        last_grants.retain(|_, last_grant| last_grant.strong_count() > 0);
        last_grants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let last_grant = Arc::new(Mutex::new(Instant::now()));
            last_grants.insert(tenant.clone(), Arc::downgrade(&last_grant));
            last_grant
        })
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

/// Whether a body of this `size` counts against the memory limit.
pub(crate) fn is_large(size: u64) -> bool {
    size > SMALL_BYTES
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn acme() -> Tenant {
        "acme".parse().unwrap()
    }

    fn body() -> Bytes {
        Bytes::from(vec![b'x'; MIB as usize])
    }

    #[tokio::test]
    async fn a_shared_body_is_read_once() {
        let bodies = Bodies::new(MIB);
        let reads = AtomicUsize::new(0);
        let read = || async {
            reads.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            Ok(body())
        };
        let acme = acme();
        let sending = join_all((0..100).map(|_| bodies.get(&acme, "a", MIB, read()))).await;
        assert!(sending.iter().all(|sent| sent.as_ref().unwrap().len() == MIB as usize));
        assert_eq!(reads.load(Ordering::Relaxed), 1);
        drop(sending);
        bodies.get(&acme, "a", MIB, read()).await.unwrap();
        assert_eq!(reads.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn bodies_stay_within_the_memory_limit() {
        let bodies = Bodies::new(3 * MIB);
        let read = || async { Ok(body()) };
        let first = bodies.get(&acme(), "a", MIB, read()).await.unwrap();
        let _second = bodies.get(&acme(), "b", MIB, read()).await.unwrap();
        let third = bodies.get(&acme(), "c", MIB, read()).await;
        assert!(matches!(third, Err(BodyError::NoMemory)));
        let other = "other".parse().unwrap();
        let of_other = bodies.get(&other, "e", MIB, read()).await.unwrap();
        assert!(matches!(bodies.get(&other, "f", MIB, read()).await, Err(BodyError::NoMemory)));
        drop((first, of_other));
        let third = bodies.get(&acme(), "c", MIB, read()).await.unwrap();
        drop((third, _second));
        // A body above the limit is loaded, too.
        assert!(bodies.get(&acme(), "d", 100 * MIB, read()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_newsletter_does_not_wait_for_large_bodies() {
        let bodies = Bodies::new(MIB);
        let _large = bodies.get(&acme(), "large", MIB, async { Ok(body()) }).await.unwrap();
        let small =
            bodies.get(&acme(), "small", 50 << 10, async { Ok(body().slice(..50 << 10)) }).await;
        assert!(small.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_whose_bodies_are_stuck_holds_up_nobody() {
        let bodies = Bodies::new(3 * MIB);
        let read = || async { Ok(body()) };
        let acme = acme();
        let other = "other".parse().unwrap();
        let _stuck = bodies.get(&acme, "a", 2 * MIB, read()).await.unwrap();
        let (next, of_other) = tokio::join!(
            bodies.get(&acme, "b", MIB, read()),
            timeout(STUCK_AFTER / 2, bodies.get(&other, "c", MIB, read()))
        );
        assert!(next.is_err() && matches!(of_other, Ok(Ok(_))));
        let later = timeout(STUCK_AFTER / 2, bodies.get(&acme, "d", MIB, read())).await;
        assert!(matches!(later, Ok(Err(BodyError::NoMemory))), "the session has waited");
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_with_many_large_bodies_leave_memory_for_the_next() {
        let bodies = Bodies::new(256 * MIB);
        let mut held = Vec::new();
        for tenant in ["first", "second", "third"] {
            let tenant: Tenant = tenant.parse().unwrap();
            for number in 0..100 {
                let name = format!("{tenant}/{number}");
                held.extend(bodies.get(&tenant, &name, 5 * MIB, async { Ok(body()) }).await);
            }
        }
        assert!(bodies.get(&acme(), "a", 25 * MIB, async { Ok(body()) }).await.is_ok());
    }

    #[tokio::test]
    async fn a_failed_read_is_not_cached() {
        let bodies = Bodies::new(MIB);
        let failed = bodies.get(&acme(), "a", MIB, async { Err(BodyError::Corrupt) }).await;
        assert!(failed.is_err());
        assert!(bodies.get(&acme(), "a", MIB, async { Ok(body()) }).await.is_ok());
    }
}
