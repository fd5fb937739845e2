//! Decides, when a job is pulled, whether another worker may have it, too, and what follows from
//! that for sending and settling it.

use std::time::Duration;

use model::Timestamp;
use queue::{Batching, Pulled, Stage};

/// The shortest TTL of a completion record. It is far longer than a redelivery takes.
const MIN_COMPLETION_TTL: Duration = Duration::from_secs(15 * 60);

/// How likely it is that another worker has the job. Each level includes the risks before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Custody {
    /// No other worker has had it. A repeated call may still store a duplicate.
    Sole,
    /// The queue may hold a duplicate of it: it came through an overflow lane or a schedule.
    MayHaveDuplicate,
    /// It was stored before this worker connected. Another worker may have had it then.
    IsFromBefore,
    /// Another worker may have pulled it, too, because a nats-server lost its consumer state.
    MayBeElsewhere,
    /// The queue has delivered it before, or a repeated call stored it again.
    WasElsewhere,
}

impl Custody {
    /// The custody of a job that was just pulled. `connected_by` is when this worker connected to
    /// the queue, plus the allowed clock skew.
    pub(crate) fn of(pulled: &Pulled, connected_by: Timestamp) -> Self {
        if pulled.redelivered {
            Self::WasElsewhere
        } else if pulled.may_be_shared {
            Self::MayBeElsewhere
        } else if pulled.stored_at < connected_by {
            Self::IsFromBefore
        } else if pulled.overflowed || pulled.stage == Stage::Deferred {
            Self::MayHaveDuplicate
        } else {
            Self::Sole
        }
    }

    /// Whether the job or a duplicate may have ended, or may be in progress in another worker.
    pub(crate) fn is_in_doubt(self) -> bool {
        self != Self::Sole
    }

    /// Whether an earlier run of the job may have stored a schedule for it.
    pub(crate) fn may_have_run(self) -> bool {
        self >= Self::IsFromBefore
    }

    /// Whether the queue has delivered the job before, or a repeated call stored it again.
    pub(crate) fn was_elsewhere(self) -> bool {
        self == Self::WasElsewhere
    }

    /// Whether another worker may have the job in progress, or may have scheduled it.
    pub(crate) fn is_contested(self) -> bool {
        self >= Self::MayBeElsewhere
    }

    /// Whether the job's next schedule may join a batch. It may not if another worker may have
    /// stored a schedule, because ours must replace that one.
    pub(crate) fn batching(self) -> Batching {
        if self.is_contested() { Batching::Single } else { Batching::Allowed }
    }

    /// The TTL of the completion record of a job that was pulled from `stage`. If the job may
    /// have run before, a duplicate can wait in a schedule until the job expires.
    pub(crate) fn completion_ttl(self, stage: Stage, remaining_lifetime: Duration) -> Duration {
        if self.may_have_run() || stage == Stage::Deferred {
            MIN_COMPLETION_TTL.max(remaining_lifetime)
        } else {
            MIN_COMPLETION_TTL
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completion_record_outlives_a_waiting_duplicate() {
        let lifetime = Duration::from_secs(72 * 3600);
        let ttl = |custody: Custody, stage| custody.completion_ttl(stage, lifetime);
        assert_eq!(ttl(Custody::IsFromBefore, Stage::Ready), lifetime);
        assert_eq!(ttl(Custody::MayBeElsewhere, Stage::Ready), lifetime);
        assert_eq!(ttl(Custody::MayHaveDuplicate, Stage::Deferred), lifetime);
        assert_eq!(ttl(Custody::Sole, Stage::Ready), MIN_COMPLETION_TTL);
    }
}
