//! The commands that show and change how waiting mail flows.

pub mod limit;
pub mod suspend;
pub mod tls;
pub mod top;
