//! The throttle against a real Redis: alive, stopped, killed and wiped.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod aside;
mod classes;
mod distance;
mod full;
mod log;
mod outages;
mod probes;
mod rates;
mod server;
mod slot_waiters;
mod slots;
mod wiped;
mod worker;
