//! The heartbeat of an ingest process: a plain NATS message with the process's id.

/// The subject of the heartbeats.
pub(crate) const SUBJECT: &str = "ingests";
/// Follows the id if the process can read compressed events.
pub(crate) const READS_COMPRESSED: &str = "+zstd";
