//! An operator's decision to ignore the TLS policies that a recipients' domain publishes.

use crate::{Domain, Timestamp};

/// The prefix of the keys of exemptions.
pub const TLS_EXEMPTION_PREFIX: &str = "tls-exemption.";

/// Mail to `domain` is sent as if it had neither DANE nor MTA-STS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsExemption {
    /// The recipients' domain. Its subdomains are not exempt.
    pub domain: Domain,
    /// The operator's note. May be empty.
    pub reason: String,
    /// When it was set.
    pub set_at: Timestamp,
}

/// The key of a domain's exemption.
pub fn tls_exemption_key(domain: &Domain) -> String {
    format!("{TLS_EXEMPTION_PREFIX}{domain}")
}
