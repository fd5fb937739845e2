//! Delivery: pulls jobs, decides when and where to send them, sends them over SMTP and settles them.
//!
//! The way of a job through this crate: [`owned_lanes`] selects the lanes of this worker, [`lane`] pulls the job,
//! [`intake`] screens it and finds its route, and a [`site`] queues it. It becomes an [`outgoing`] message, and a
//! [`session`] sends it over a connection. [`judge`] decides what the outcome means, and [`settle`] stores the
//! outcome and acknowledges the job.
//!
//! Invariants:
//!
//! - A job is settled only after its outcome, or its next schedule, is stored.
//! - Without a valid job lease, no final dot is sent.
//! - Every pulled job is settled, returned to the queue, or redelivered.

mod active_job;
mod attempt;
mod background;
mod backoff;
mod bodies;
mod circuit_breaker;
pub mod config;
mod connect;
mod custody;
mod dial;
mod duplicates;
mod failures;
mod fair_queue;
mod files;
mod hosts;
mod inspection;
mod intake;
mod judge;
mod lane;
pub mod metrics;
mod misnamed;
mod open;
mod orders;
mod outgoing;
mod owned_lanes;
mod poison;
mod postponing;
mod probe;
mod refusal_warnings;
mod refused;
mod return_path;
mod screen;
mod send_locks;
mod sender;
mod session;
mod session_loop;
mod sessions;
mod settle;
mod signatures;
mod site;
mod site_counts;
mod sites;
mod trace;
mod traffic;
mod unsubscribe;
mod window;
mod worker;

pub use outgoing::Hook;
pub use probe::Probe;
pub use worker::{Delivery, Deps};
