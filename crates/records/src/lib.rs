//! Typed records in the queue's buckets, the feed of events, the list of problems, and the choice of one leader among
//! processes.
//!
//! A [`Kind`] of record declares where and how it is stored. [`Records`] follows it, and returns its [`Directory`]
//! (ADR 70).
//!
//! Invariants:
//!
//! - A process has one watch for each bucket, and ends if that fails.
//! - No write replaces a record that this build cannot read.

mod cache;
mod derived;
mod directory;
mod dispatch;
mod erasures;
mod feed;
mod kind;
mod leader;
pub mod problems;
mod recorder;
mod records;

pub use cache::Record;
pub use derived::Derived;
pub use directory::Directory;
pub use erasures::Erasures;
pub use feed::{Batch, Events, Feed};
pub use kind::{Kind, Setting};
pub use leader::Leader;
pub use problems::{ProblemList, Problems};
pub use recorder::event_recorder;
pub use records::Records;
