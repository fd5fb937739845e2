//! Routing against a real DNS server on loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must stop")]

mod support;

mod answers;
mod caching;
mod dnssec;
mod policies;
