//! The commands that show and change how waiting mail flows.

pub(crate) mod limit;
pub(crate) mod problems;
pub(crate) mod subjects;
pub(crate) mod suspend;
pub(crate) mod tls;
pub(crate) mod top;
