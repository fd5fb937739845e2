//! Decides, when a job is pulled, whether another worker may have it, too.

use model::Timestamp;
use queue::{Pulled, Stage};

/// How likely it is that another worker has the job. Each level includes the risks before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Custody {
    /// No other worker has it, or ever had it.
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
}
