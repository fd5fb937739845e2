//! The gRPC services that do not accept mail: messages, operations, suppressions, webhooks and administration.

pub(crate) mod admin;
pub(crate) mod messages;
pub(crate) mod operations;
pub(crate) mod suppressions;
pub(crate) mod webhooks;
