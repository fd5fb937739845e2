//! The commands about personal data and accountability: `user`, `erase`, `audit` and `whoami`.

pub(crate) mod audit;
pub(crate) mod erase;
pub(crate) mod user;
pub(crate) mod whoami;
