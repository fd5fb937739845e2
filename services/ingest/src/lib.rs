//! Ingest: accepts messages over gRPC, HTTP and SMTP, stores them durably, and reports what happened to them.
//!
//! Owns the public API. Never decides when or where a job is sent.
//!
//! The path of a message:
//!
//! 1. `grpc` or `smtp` receives it. `http` turns a request in JSON into a gRPC call.
//! 2. `access` authenticates the client, and reserves memory.
//! 3. `content` composes or repairs the MIME message.
//! 4. `accept` checks domains, quotas and suppressions, and stores a job for each recipient.
//!
//! The other modules:
//!
//! - `refusal`: the errors for clients, in both protocols.
//! - `audit`: records who has changed or exported what.
//! - `bounce_mail`: notifies SMTP senders of messages that failed later.
//! - `control`: the gRPC services for status, operations, suppressions and administration.
//! - `service`: starts and stops everything, with [`config`] and [`metrics`].
//!
//! Invariant: a call succeeds only after the queue has acknowledged every job in the response.

mod accept;
mod access;
mod audit;
mod bounce_mail;
pub mod config;
mod content;
mod control;
mod grpc;
mod http;
pub mod metrics;
mod refusal;
mod service;
mod smtp;

pub use access::certificate::check_certificate;
pub use control::admin::{DomainDeps, Publishing};
pub use control::suppressions::SuppressionDeps;
pub use http::openapi;
pub use service::{Deps, Ingest};
