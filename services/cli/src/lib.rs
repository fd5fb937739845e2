//! The commands that only call the API or read files, and the printing of all commands.
//!
//! Never reads the configuration file, and never connects to NATS, Redis or PostgreSQL.

#![warn(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "they panic once nobody reads on; `print` does not"
)]

pub mod classify;
pub mod client;
pub mod load;
pub mod print;
pub mod untrusted_certificate;
pub mod verify;
