//! The streams and buckets, and everything that they hold besides jobs.

pub(crate) mod blobs;
pub(crate) mod cancellations;
pub(crate) mod contents;
pub(crate) mod cursor;
pub(crate) mod derived;
pub(crate) mod directory;
pub(crate) mod dmarc;
pub(crate) mod erasures;
pub(crate) mod events;
pub(crate) mod failures;
pub(crate) mod large_bodies;
pub(crate) mod opt_outs;
mod removals;
pub(crate) mod reports;
mod sources;
pub(crate) mod streams;
pub(crate) mod suppressions;
mod tenants;
pub(crate) mod usage;
pub(crate) mod webhooks;
