//! Pulls jobs from the lanes of this worker, and passes each to its site.

pub(crate) mod intake;
pub(crate) mod owned_lanes;
mod recall;
mod stream;
