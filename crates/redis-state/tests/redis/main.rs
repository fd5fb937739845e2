//! The history against a real Redis: alive, stopped, killed and wiped.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod bounce_mail;
mod completions;
mod entries;
mod eviction;
mod full;
mod keys;
mod outages;
mod poison_guard;
mod quotas;
mod send_lock;
#[path = "../../../throttle/tests/redis/server.rs"]
mod server;
mod timelines;
