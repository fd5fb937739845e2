//! Lanes: their names, which lane a job waits in, and which worker pulls it.

pub(crate) mod lane;
pub(crate) mod map;
pub(crate) mod own;
mod owners;
pub(crate) mod waitlist;
