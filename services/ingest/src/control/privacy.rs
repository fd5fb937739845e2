//! The gRPC services `Identity`, `Audit` and `Erasure` (ADR 58).

mod erase;
mod identity;
mod receipt;

pub(crate) use self::erase::{ErasureService, follow_erasures};
pub(crate) use self::identity::IdentityService;
