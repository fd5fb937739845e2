//! Jobs that wait (docs/scheduler.md, ADR 90).
//!
//! A waiting job is stored in a [`message`] under its domain, and a [`ticket`] lists that message on a [`waitlist`].
//! There is one way out: the worker that owns the lane reads the tickets, and [`promote`]s their jobs. To wake a job
//! early, anybody writes one more ticket for it ([`find`], [`review`], [`lost_tickets`]).
//!
//! Invariants:
//!
//! - A wait is confirmed only after its ticket is stored, and a ticket is always stored after its messages.
//! - A promotion never removes a job. One conditional write stores the ready message and removes the waiting one, so any
//!   number of workers may promote at once.
//! - A ticket is removed only after its jobs have left, or have begun another wait.

pub(crate) mod find;
mod lost_tickets;
pub(crate) mod message;
pub(crate) mod promote;
pub(crate) mod review;
pub(crate) mod store;
mod ticket;
pub(crate) mod waitlist;
pub(crate) mod waitlists;
