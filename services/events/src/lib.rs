//! Events: reads the event stream, and passes events on to other systems.
//!
//! `webhooks` posts them to the tenants' endpoints.
//!
//! Invariant: mail never waits for this service.

pub mod config;
pub mod metrics;
mod service;
mod webhooks;

pub use service::{Deps, run};
