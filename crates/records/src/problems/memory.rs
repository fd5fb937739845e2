//! Knows which problems may last although nobody reports them. Has no I/O.
//!
//! Most checks find their cause again right after a restart. A few remember something that has happened, and lose that
//! with their process. Such a problem has ended only if its check has withdrawn it, or would have by now.

use std::collections::HashMap;
use std::time::Duration;

use model::Timestamp;

use super::kinds::{self, Kind};

/// How long a failed delivery counts as evidence. So a block ends after this time if its source is no longer used.
pub const BLOCK_SHOWN: Duration = Duration::from_secs(3 * 3600);
/// Refused submissions stay in the list for this long after the last one.
pub const REFUSAL_SHOWN: Duration = Duration::from_secs(600);
/// How long a single incident, such as a loss of events, stays in the list.
pub const INCIDENT_SHOWN: Duration = Duration::from_secs(86_400);

/// The kinds that a restart forgets, and how long each would have been shown at most.
const FORGOTTEN: [(&Kind, Duration); 6] = [
    (&kinds::MAIL_NOT_ACCEPTED, BLOCK_SHOWN),
    (&kinds::SUBMISSIONS_REFUSED, REFUSAL_SHOWN),
    (&kinds::SOURCE_BLOCKED, BLOCK_SHOWN),
    (&kinds::EVENTS_LOST, INCIDENT_SHOWN),
    (&kinds::MAIL_QUARANTINED, INCIDENT_SHOWN),
    (&kinds::UNSUBSCRIBE_LINK_MISSING, INCIDENT_SHOWN),
];

/// What this process has seen of such problems.
#[derive(Debug, Clone, Default)]
pub(super) struct SeenProblems {
    /// When it began to look. It knows nothing of the time before.
    started_at: Option<Timestamp>,
    now: Timestamp,
    /// By id, until when each problem may last.
    until: HashMap<String, Timestamp>,
}

impl SeenProblems {
    /// Notes the `ids` of all causes that are reported `now`.
    pub(super) fn record_seen<'a>(
        &mut self,
        ids: impl IntoIterator<Item = &'a String>,
        now: Timestamp,
    ) {
        self.started_at.get_or_insert(now);
        self.now = now;
        self.until.retain(|_, until| now < *until + INCIDENT_SHOWN);
        self.until.extend(ids.into_iter().filter_map(|id| Some((id.clone(), now + shown(id)?))));
    }

    /// Notes that a running check no longer reports `id`.
    pub(super) fn withdrawn(&mut self, id: &str, now: Timestamp) {
        if let Some(until) = self.until.get_mut(id) {
            *until = now;
        }
    }

    /// Whether the problem `id` may last even if nobody reports it.
    pub(super) fn may_persist(&self, id: &str) -> bool {
        let until = self.until.get(id).copied().or_else(|| Some(self.started_at? + shown(id)?));
        until.is_some_and(|until| self.now < until)
    }
}

/// Whether a restart forgets the problem `id`.
pub(super) fn is_lost_on_restart(id: &str) -> bool {
    shown(id).is_some()
}

fn shown(id: &str) -> Option<Duration> {
    let (name, _) = id.split_once('/')?;
    FORGOTTEN.iter().find(|(kind, _)| kind.name == name).map(|(_, shown)| *shown)
}
