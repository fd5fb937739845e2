//! The commands about personal data and accountability: `erase`, `audit` and `whoami`.

pub mod audit;
pub mod erase;
pub mod whoami;
