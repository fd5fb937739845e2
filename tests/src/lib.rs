//! The harness of the end-to-end tests: real clusters on loopback, driven and checked from outside.
//!
//! A test gets a [`Cluster`] of real servers and services, submits through [`Api`], reads events
//! into [`Books`], and compares them with the simulator's ledger. Nothing here looks into a
//! service: a test knows only what a customer or an operator could know.
//!
//! Invariants: every wait is for a condition and has a deadline; a WARN or ERROR that a test did
//! not announce fails it; nothing is left running, whether a test passes, fails or panics.

mod books;
mod clients;
mod cluster;
mod fault;
mod mail;
pub mod meter;
mod postfix;
mod traces;
mod wait;

pub use self::books::arrivals::Arrivals;
pub use self::books::{Books, Duplicate, Reconciled};
pub use self::clients::api::Api;
pub use self::clients::assault::Assault;
pub use self::clients::dialogue::{Connection, Dialogue};
pub use self::clients::health_port::get;
pub use self::clients::http::{Http, HttpAnswer};
pub use self::clients::receiver::{Hook, Receiver};
pub use self::clients::streamed::stream_stubbornly;
pub use self::clients::stubborn::{Answered, keyed, submit_stubbornly};
pub use self::clients::verbs::{Printed, Verbs};
pub use self::cluster::tools::{install, install_tool};
pub use self::cluster::world::{limited, odd_provider, provider, world};
pub use self::cluster::{ADMIN_KEY, Cluster, Setup};
pub use self::fault::disk::{Disk, Order};
pub use self::fault::redis::{
    completions, configure, evaluate, evict_above, flush_all, limit_memory, overwrite, replace, set,
};
pub use self::fault::relay::Relay;
pub use self::fault::routes::Routes;
pub use self::fault::{backlog, messages, moments, number, patience, sized, standstill};
pub use self::mail::odd::odd_message;
pub use self::mail::strings::{around, canonical, line_ends_and_dots};
pub use self::mail::{
    bulk, deliver_all, first_attempts, letter, letter_of, letter_to, raw, rsa_key, submit_all,
};
pub use self::postfix::Postfix;
pub use self::traces::{Collector, greylisted_once, is_linked, submit_traced, traced};
pub use self::wait::{PATIENCE, eventually};
