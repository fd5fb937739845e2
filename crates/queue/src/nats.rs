//! Building blocks on NATS that are independent of mail.

pub(crate) mod browse;
pub(crate) mod commit;
pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod failover;
pub(crate) mod group;
pub(crate) mod listing;
pub(crate) mod pull_request;
pub(crate) mod reader;
pub(crate) mod recreated;
pub(crate) mod replica;
pub(crate) mod time;
pub(crate) mod timeout;
