//! The hash that identifies a recipient in the suppression list.

use std::fmt;

use sha2::{Digest as _, Sha256};

use crate::{Address, Domain};

/// The first 8 bytes of the SHA-256 of an address, with A to Z in lower case. Ten million of them fit into memory, and
/// a token can contain one when a report names no address. Finding another address with the same key takes 2^64 attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecipientKey(u64);

impl RecipientKey {
    /// The key of `address`. "Ann@" and "ann@" have the same key, because servers that distinguish them are very
    /// rare. Only ASCII is folded: otherwise a bounce of "kate@" with the Kelvin sign for its "k" would suppress Kate.
    pub fn of(address: &Address) -> Self {
        Self::hash(&address.to_string().to_ascii_lowercase())
    }

    /// The key of all addresses at `domain`. No address has the same key, not even `*@domain`.
    pub fn of_domain(domain: &Domain) -> Self {
        Self::hash(&format!("@{domain}"))
    }

    fn hash(text: &str) -> Self {
        let digest = Sha256::digest(text.as_bytes());
        let mut first = [0; 8];
        first.copy_from_slice(&digest[..8]);
        Self(u64::from_be_bytes(first))
    }

    /// Its 8 bytes, big endian.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Creates a key from its 8 bytes.
    pub fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(u64::from_be_bytes(bytes))
    }
}

/// 16 hexadecimal digits.
impl fmt::Display for RecipientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &str) -> RecipientKey {
        RecipientKey::of(&address.parse().unwrap())
    }

    #[test]
    fn an_address_has_one_key_however_it_is_written() {
        assert_eq!(key("Ann@B.example"), key("ann@b.example"));
        assert_ne!(key("ann@b.example"), key("bob@b.example"));
        let ann = key("ann@b.example");
        assert_eq!(RecipientKey::from_bytes(ann.to_bytes()), ann);
    }

    #[test]
    fn a_lookalike_has_another_key() {
        assert_ne!(key("\u{212a}ate@b.example"), key("kate@b.example"));
        assert_ne!(key("\u{212b}sa@b.example"), key("åsa@b.example"));
    }
}
