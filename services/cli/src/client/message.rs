//! The commands for one message: send it, follow it, and cancel it.

pub mod cancel;
pub mod content;
pub mod send;
pub mod status;
pub mod why;
