//! The gRPC services that do not accept mail: limits, the log, messages, operations, sources, suppressions, webhooks and administration.

pub(crate) mod admin;
pub(crate) mod contents;
pub(crate) mod limits;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod operations;
pub(crate) mod privacy;
pub(crate) mod sources;
pub(crate) mod suppressions;
pub(crate) mod warm_up;
pub(crate) mod webhooks;
