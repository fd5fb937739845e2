//! Asks Redis about itself: its kind, its memory and version, and whether it keeps its data.

mod eviction;
mod kind;
mod persistence;

pub use self::kind::WrongKind;
pub use self::persistence::Persistence;
