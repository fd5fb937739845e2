//! End-to-end tests against real servers. Each file tests one promise of Postrider.

mod egress;
mod faults;
mod feedback;
mod http;
mod incidents;
mod limits;
mod operate;
mod privacy;
mod send;
mod smtp_in;
mod sources;
mod storage;
mod submit;
mod support;
mod tenants;
mod webhooks;

/// Built by cargo before these tests run.
const PROGRAM: &str = env!("CARGO_BIN_EXE_postrider-under-test");
