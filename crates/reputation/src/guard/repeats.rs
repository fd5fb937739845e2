//! Deduplicates bad results per recipient, so that a single mailbox cannot get a tenant's mail
//! paused.
//!
//! Keeps only hashes, and only in memory. After a restart, a recipient can count once more.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::time::Duration;

use model::Timestamp;

use super::{Counts, Mail};

/// A recipient who has complained still gets transactional mail, and can complain about each message.
const AFTER_COMPLAINT: Duration = Duration::from_secs(7 * 24 * 3600);
/// After this time a dead address is suppressed. A tenant that still sends to it has removed the suppression.
const AFTER_DEAD_ADDRESS: Duration = Duration::from_secs(60);
/// The maximum number of recipients. At the limit, the set is cleared.
const MAX_RECIPIENTS: usize = 200_000;

/// The recipients with a recent bad result. Mail that is sent to one before its time ends is not judged.
#[derive(Debug, Default)]
pub struct RepeatFilter(HashMap<u64, Timestamp>);

impl RepeatFilter {
    /// Records a result of `tenant` for the recipient with this `key`. If it repeats a bad result,
    /// clears the class of `mail`, so that it counts only in the totals.
    pub fn exempt_if_repeat(
        &mut self,
        tenant: &str,
        key: &[u8],
        mail: &mut Mail<'_>,
        counts: &Counts,
        now: Timestamp,
    ) {
        let time = match (counts.complaints, counts.dead_addresses) {
            _ if key.is_empty() => return,
            (0, 0) => return,
            (0, _) => AFTER_DEAD_ADDRESS,
            (_, _) => AFTER_COMPLAINT,
        };
        let id = self.0.hasher().hash_one((tenant, key, mail.class, time));
        if self.0.get(&id).is_some_and(|end| mail.sent_at < *end) {
            mail.class = None;
            return;
        }
        if self.0.len() >= MAX_RECIPIENTS {
            self.0.clear();
        }
        self.0.insert(id, now.saturating_add(time).unwrap_or(now));
    }
}
