//! The tasks that follow the stream of events, and keep something up to date from it. `notices` follows the problems.

pub(crate) mod guard;
pub(crate) mod notices;
mod outcome;
pub(crate) mod suppressions;
pub(crate) mod timelines;
pub(crate) mod warm_ups;
