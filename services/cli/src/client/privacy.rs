//! The commands about personal data and accountability: `erase`, `audit` and `whoami`.

pub(crate) mod audit;
pub(crate) mod erase;
pub(crate) mod whoami;
