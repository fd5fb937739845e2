//! Jobs in the queue: [`publish`] stores them, and [`pull`] hands them to a worker.

pub(crate) mod calendar;
pub(crate) mod publish;
pub(crate) mod pull;
pub(crate) mod recall;
