//! The tombstone that an erased recipient leaves behind (ADR 58).

use jiff::Timestamp;

use crate::{RecipientKey, Tenant};

/// The last erasure of one recipient from one tenant's data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Erasure {
    /// The tenant whose data was erased.
    pub tenant: Tenant,
    /// The erased recipient.
    pub recipient: RecipientKey,
    /// Mail that was accepted until this time is erased.
    pub at: Timestamp,
}
