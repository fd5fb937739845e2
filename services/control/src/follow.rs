//! The tasks that follow the stream of events, and keep something up to date from it.

pub(crate) mod guard;
mod outcome;
pub(crate) mod suppressions;
pub(crate) mod timelines;
pub(crate) mod warm_ups;
