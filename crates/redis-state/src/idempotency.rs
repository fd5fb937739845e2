//! Idempotency keys: which request a key was used for, and whether that request was finished.
//!
//! Ingest claims a key before it publishes, and completes the key after everything is acknowledged.
//! This distinguishes a retry after a lost response from a different request with the same key. The
//! record also has the day of the first use, because the message's ids derive from it: if the key
//! is used again after its record has expired, the ids are new (ADR 12).

use std::time::Duration;

use model::Tenant;

use crate::completion::milliseconds;
use crate::{History, RedisStateError};

/// A day, plus an hour for clock skew. So an expired key is always reused on a later day.
const KEY_TTL: Duration = Duration::from_secs(25 * 3600);
/// The last byte of the value, if the request has finished.
const DONE: u8 = b'+';

/// The request for which a key is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyUse {
    /// SHA-256 of the fields that identify the request.
    pub fingerprint: [u8; 32],
    /// The day of the first use, counted from 1970-01-01.
    pub day: u32,
}

impl KeyUse {
    fn encode(&self) -> Vec<u8> {
        [&self.day.to_be_bytes()[..], &self.fingerprint].concat()
    }

    /// Returns the stored use, and whether its request has finished. `None` if the value is
    /// malformed.
    fn decode(value: &[u8]) -> Option<(Self, bool)> {
        let (day, rest) = value.split_first_chunk()?;
        let (fingerprint, rest) = rest.split_first_chunk()?;
        let used = Self { fingerprint: *fingerprint, day: u32::from_be_bytes(*day) };
        Some((used, rest == [DONE]))
    }
}

/// The state of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The key was unused, and the caller has now claimed it.
    Fresh,
    /// The same request first used the key on this day. It may not have finished.
    Unfinished(u32),
    /// The same request first used the key on this day, and has finished.
    Done(u32),
    /// A different request has used the key.
    Conflict,
}

impl History {
    /// Claims `key` of `tenant` for this use, unless there was one before.
    pub async fn claim(
        &self,
        tenant: &Tenant,
        key: &str,
        wanted: &KeyUse,
    ) -> Result<Claim, RedisStateError> {
        let mut claim = redis::pipe();
        claim
            .cmd("SET")
            .arg(self.inner.keys.idempotency(tenant, key))
            .arg(wanted.encode())
            .arg("PX")
            .arg(milliseconds(KEY_TTL))
            .arg("NX")
            .arg("GET");
        let (earlier,): (Option<Vec<u8>>,) = self.inner.link.run(&claim).await?;
        let Some(earlier) = earlier else {
            return Ok(Claim::Fresh);
        };
        Ok(match KeyUse::decode(&earlier) {
            Some((used, is_done)) if used.fingerprint == wanted.fingerprint => {
                if is_done {
                    Claim::Done(used.day)
                } else {
                    Claim::Unfinished(used.day)
                }
            }
            _ => Claim::Conflict,
        })
    }

    /// Records that the request of `key` has finished. If the write fails, it is retried later.
    pub async fn complete(
        &self,
        tenant: &Tenant,
        key: &str,
        used: &KeyUse,
    ) -> Result<(), RedisStateError> {
        let mut value = used.encode();
        value.push(DONE);
        let mut set = redis::cmd("SET");
        set.arg(self.inner.keys.idempotency(tenant, key))
            .arg(value)
            .arg("PX")
            .arg(milliseconds(KEY_TTL));
        let mut complete = redis::pipe();
        complete.add_command(set.clone()).ignore();
        let completed = self.inner.link.run(&complete).await;
        if completed.is_err() {
            self.inner.link.write_later(set);
        }
        completed
    }
}
