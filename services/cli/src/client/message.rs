//! The commands for one message: send it, follow it, and cancel it.

pub(crate) mod cancel;
pub(crate) mod content;
pub(crate) mod send;
pub(crate) mod status;
pub(crate) mod why;
