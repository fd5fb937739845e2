//! Typed records in the queue's buckets, the feed of events, and the choice of one leader among processes.

mod feed;
mod leader;
mod recorder;

pub use feed::{Batch, Events, Feed};
pub use leader::Leader;
pub use recorder::event_recorder;
