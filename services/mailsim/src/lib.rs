//! Simulates mailbox providers on loopback, for demos, tests and benchmarks.
//!
//! Decides what a provider would answer. Owns the simulated DNS and the ledger of decisions. Knows
//! nothing about the sender: like a real provider, it is reached only by DNS and SMTP.
//!
//! A provider is a set of domains, an address and a behaviour ([`config::RawProvider`]): latency,
//! greylisting, a hidden rate limit, a connection limit and downtimes. A recipient's local part,
//! with or without a `+label`, selects further behaviour:
//!
//! | recipient | at RCPT | at the end of the message |
//! |---|---|---|
//! | `bounce@` | 550 5.1.1 | |
//! | `full@` | 452 4.2.2 | |
//! | `defer@` | 451 4.3.0, always | |
//! | `greylist@` | 451 4.7.1 until `greylist` has passed since its sender's first attempt | accepted |
//! | `mxdown@` | 421 4.3.2, and the connection is closed | |
//! | `spam@` | ok | 554 5.7.1 |
//! | `slow@` | ok, `slow` later | accepted, `slow` later |
//! | `drop@` | ok | the connection is closed without a reply, once per Message-ID; then accepted |
//! | `hang@` | ok | no reply, ever |
//! | `latebounce@` | ok | accepted; a bounce comes back, as of an address that does not exist |
//! | `latefull@` | ok | accepted; a bounce comes back, as of a mailbox that is full |
//! | `complaint@` | ok | accepted; a complaint comes back (RFC 5965), without the recipient's address |
//! | `vacation@` | ok | accepted; an automatic reply comes back |
//! | `success@` and any other | ok | accepted |
//!
//! `<state>-<what>[-<number>]@` causes a fault at a state from RCPT on: `dot-cut@`,
//! `content-cut-1000@`, `rcpt-451@`, `dot-drip-20@`, `data-hang@`, `dot-wait-500@` (see
//! [`config::RawProvider::manners`] for a provider's own faults, and [`config::FaultRule`] for their
//! syntax).
//!
//! Reports go to the MX host of the message's return path, according to the simulated DNS,
//! at `returns_port`.
//!
//! SMTP answers a message once for all its recipients, so one `hang@` hangs, one `drop@` drops and
//! one `spam@` rejects the message for all. A provider's policy to reject or defer overrides its
//! recipients' behaviour.
//!
//! Invariant: an accepted recipient is in the ledger before the client is told (see [`ledger`]).

pub mod authentication;
pub mod config;
mod dns;
pub mod ledger;
mod listener;
mod mx_host;
mod returns;
mod session;
mod sim;
mod tls;
mod world;

pub use config::{Config, RawConfig};
pub use mx_host::counters::Counts;
pub use session::misbehave::InjectedFault;
pub use sim::{Mailsim, ProviderCounters};
