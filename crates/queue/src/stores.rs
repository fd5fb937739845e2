//! The streams and buckets, and everything that they hold besides jobs.

pub(crate) mod backup;
pub(crate) mod bodies;
pub(crate) mod bucket;
pub(crate) mod cancellations;
pub(crate) mod contents;
pub(crate) mod cursor;
pub(crate) mod dmarc;
pub(crate) mod events;
pub(crate) mod failures;
pub(crate) mod opt_outs;
pub(crate) mod reports;
pub(crate) mod retention;
pub(crate) mod streams;
pub(crate) mod suppressions;
pub(crate) mod usage;
pub(crate) mod webhooks;
