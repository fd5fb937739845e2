//! The parts that the answers of many calls share: pages of lists, and the errors of changes.

pub(crate) mod change;
pub(crate) mod page;
pub(crate) mod share;
