//! Stores records of recent jobs in Redis: completion records, send locks, poison-message guards,
//! timelines, idempotency keys and quotas.
//!
//! Owns the keys `{cell}:done:*`, `{cell}:reserved:*`, `{cell}:intent:*`, `{cell}:log:*`,
//! `{cell}:job:*`, `{cell}:msg:*`, `{cell}:idem:*`, `{cell}:unknown:*`, `{cell}:last-use:*`,
//! `{cell}:quota:*`, `{cell}:paid:*`, `{cell}:reported:*`, `{cell}:engaged:*`, `{cell}:clicks:*`,
//! `{cell}:invited:*` and `{cell}:told:*` in Redis. Stores events as bytes and never decodes them.
//! Never has the only copy of important data: a lost completion record causes at most a duplicate,
//! and a lost timeline a failed lookup (ADR 1).
//!
//! Promises:
//!
//! - No call waits for Redis longer than [`Settings`] allow. While Redis is down, calls fail at
//!   once, and callers continue. The process still knows its own newest completion records.
//! - Writing an entry twice has the same effect as writing it once.
//! - A tenant can only read its own entries.
//! - Every key expires, and the records of a job or message have a maximum size.

mod address;
mod bounce_mail;
mod completion;
mod error;
mod idempotency;
mod keys;
mod last_use;
mod link;
mod pending_writes;
mod poison_guard;
mod quota;
mod recent;
mod reported;
mod send_lock;
mod server;
mod settings;
mod timeline;
mod unknown;

pub use address::Address;
pub use bounce_mail::BounceMailClaim;
pub use error::RedisStateError;
pub use idempotency::{Claim, KeyUse};
pub use quota::{InviteeMail, QuotaRequest, QuotaResult};
pub use server::{Persistence, WrongKind};
pub use settings::Settings;
pub use timeline::{Timeline, TimelineEntry};

use std::sync::Arc;
use std::time::Duration;

use keys::Keys;
use link::Link;
use recent::RecentCompletions;
use uuid::Uuid;

/// A handle to the records in Redis. Clones share one connection and the completion records in
/// memory.
#[derive(Debug, Clone)]
pub struct History {
    inner: Arc<Inner>,
    erased: Option<timeline::Erased>,
}

#[derive(Debug)]
struct Inner {
    link: Link,
    keys: Keys,
    settings: Settings,
    recent: RecentCompletions,
    /// The unique id of this process.
    process: String,
}

impl History {
    /// Creates a handle for the Redis at `url`, in a format that [`Address::parse`] accepts.
    ///
    /// Does not connect: the first call does. Fails only if `url` is not valid.
    pub fn connect(url: &str, settings: Settings) -> Result<Self, RedisStateError> {
        let link = Link::open(url, &settings)?;
        let keys = Keys::of(&settings.cell);
        Ok(Self {
            erased: None,
            inner: Arc::new(Inner {
                link,
                keys,
                settings,
                recent: RecentCompletions::default(),
                process: Uuid::now_v7().to_string(),
            }),
        })
    }

    /// Flushes the pending writes to Redis, for at most `limit`. Call it at shutdown, or other
    /// processes never see these records.
    pub async fn catch_up(&self, limit: Duration) {
        let link = &self.inner.link;
        let flushing = async {
            while link.has_pending_writes() && link.ping().await.is_err() {
                tokio::time::sleep(self.inner.settings.pause).await;
            }
        };
        if tokio::time::timeout(limit, flushing).await.is_err() {
            // The outage was already logged as a warning.
            tracing::info!(
                "pending records were not written to redis, redelivered jobs may be sent twice"
            );
        }
    }
}
