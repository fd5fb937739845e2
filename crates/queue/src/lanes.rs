//! Lanes: their names, which lane a job belongs to, and which worker pulls it.

pub(crate) mod lane;
pub(crate) mod map;
mod owners;
