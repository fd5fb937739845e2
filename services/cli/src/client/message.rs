//! The commands for one message: send it, follow it, cancel it, and send it again.

pub(crate) mod cancel;
pub(crate) mod content;
pub(crate) mod resend;
pub(crate) mod send;
pub(crate) mod status;
pub(crate) mod why;
