//! The command line: runs the services, and the client commands.
//!
//! The composition root: only this package reads configuration files and joins the services.

#![warn(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "they panic once nobody reads on; `print` does not"
)]

mod backup;
mod command_line;
pub mod config;
pub mod demo;
mod doctor;
mod init;
pub mod local;
mod serve;
mod unread;

pub use command_line::{Additions, main, main_with};
pub use serve::health_port;
