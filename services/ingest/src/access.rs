//! Authenticates callers, and limits the memory that their calls can use.

pub(crate) mod caller;
pub(crate) mod calls;
pub(crate) mod certificate;
pub(crate) mod keys;
pub(crate) mod memory;
