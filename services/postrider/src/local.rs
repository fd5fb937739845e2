//! Starts servers as child processes on loopback, for `all --embedded`, the demo and the tests.
//!
//! A child is killed, by its pid, when its handle is dropped. Only the owner can read the data of the servers.
//! `postrider init` writes the same server settings into files, for systemd to run.

pub(crate) mod certificate;
mod child;
pub(crate) mod disk;
mod embedded;
mod full_disk;
pub(crate) mod nats;
mod playground;
mod ports;
pub(crate) mod postgres;
pub(crate) mod programs;
pub(crate) mod redis;
pub(crate) mod secrets;
mod senders;
mod stack;

pub use child::Child;
pub use embedded::Embedded;
pub(crate) use full_disk::SupervisedNats;
pub use nats::{NatsServer, SyncInterval};
pub(crate) use playground::Playground;
pub use ports::{free_port, free_ports};
pub use postgres::PostgresServer;
pub use redis::RedisServer;
pub(crate) use stack::ledger_in;
pub use stack::{Service, Stack, StackOptions};
