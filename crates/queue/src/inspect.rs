//! Counts and finds waiting mail without pulling it.

pub(crate) mod backlogs;
pub(crate) mod census;
pub(crate) mod selected;
