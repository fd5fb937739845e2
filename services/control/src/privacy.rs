//! The gRPC services `Identity`, `Audit` and `Erasure` (ADR 58).

mod entries;
mod erase;
mod identity;
mod receipt;
mod sessions;

pub(crate) use self::entries::AuditService;
pub(crate) use self::erase::{ErasureService, follow_erasures};
pub(crate) use self::identity::IdentityService;
pub(crate) use self::sessions::Logouts;
