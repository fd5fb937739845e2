//! Sending domains, and the keys that sign their mail.

use std::fmt;

use bytes::Bytes;
use jiff::Timestamp;

use crate::{Domain, Tenant};

/// A sending domain of a tenant, as the directory stores it. Two tenants can add the same domain: DNS decides whose
/// keys are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendingDomain {
    /// The tenant that added the domain.
    pub tenant: Tenant,
    /// Its name.
    pub name: Domain,
    /// When it was added.
    pub added_at: Timestamp,
    /// The result of the DNS checks so far.
    pub state: DomainState,
    /// Since when it is in this state.
    pub since: Timestamp,
    /// The errors in its records at the last check, one sentence each.
    pub faults: Vec<String>,
    /// Its DKIM keys, the oldest first.
    pub keys: Vec<DkimKey>,
}

/// The first label of the domains of return paths.
pub const RETURN_PATH_LABEL: &str = "bounces";

impl SendingDomain {
    /// The domain that receives its bounces: "bounces.shop.example".
    pub fn return_path(&self) -> String {
        format!("{RETURN_PATH_LABEL}.{}", self.name)
    }

    /// The keys at this stage.
    pub fn keys_at(&self, stage: KeyStage) -> impl Iterator<Item = &DkimKey> {
        self.keys.iter().filter(move |key| key.stage == stage)
    }
}

/// The verification state of a domain's DNS records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DomainState {
    /// Its records were never all seen.
    Pending,
    /// All its records were seen, at the last check.
    Verified,
    /// They were seen once, and some are missing or wrong now. Its mail is still accepted and signed.
    Degraded,
}

impl DomainState {
    /// Whether its records were all seen at some time.
    pub fn was_verified(self) -> bool {
        match self {
            Self::Verified | Self::Degraded => true,
            Self::Pending => false,
        }
    }
}

impl fmt::Display for DomainState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pending => "pending",
            Self::Verified => "verified",
            Self::Degraded => "degraded",
        })
    }
}

/// A key pair for DKIM (RFC 6376) with its selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DkimKey {
    /// The name under which the public key is published: `<selector>._domainkey.<domain>`.
    pub selector: String,
    /// The signature algorithm.
    pub algorithm: DkimAlgorithm,
    /// The public key, as the `p=` of its record has it before base64.
    pub public: Bytes,
    /// The private key (PKCS #8), encrypted. Empty once the key is retired.
    pub sealed: Bytes,
    /// Whether it signs.
    pub stage: KeyStage,
    /// Since when it is at this stage.
    pub since: Timestamp,
}

/// The signature algorithm of a DKIM key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DkimAlgorithm {
    /// RSA with SHA-256 (RFC 6376), 2048 bits: what every receiver can verify.
    Rsa,
    /// Ed25519 with SHA-256 (RFC 8463).
    Ed25519,
}

impl DkimAlgorithm {
    /// The `k=` of the key's record.
    pub fn key_type(self) -> &'static str {
        match self {
            Self::Rsa => "rsa",
            Self::Ed25519 => "ed25519",
        }
    }
}

/// The state of a DKIM key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeyStage {
    /// It signs once its record was seen in DNS.
    Next,
    /// It signs.
    Active,
    /// It signs no more. Its record stays in DNS until the mail that it signed has arrived.
    Retired,
}
