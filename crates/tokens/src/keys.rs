//! The keys that create and check tokens: one for each purpose.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{self, HMAC_SHA256};

/// Bytes of a token's MAC: 80 bits.
pub(crate) const MAC_BYTES: usize = 10;

/// Where a token is used. A token of one purpose is not valid for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The local part of the envelope sender.
    ReturnPath,
    /// The header field `X-Postrider-Token`.
    HeaderField,
    /// The link and the `mailto:` subject in `List-Unsubscribe`. These tokens do not expire.
    Unsubscribe,
    /// Tracked links and the tracking pixel.
    Tracking,
}

/// The keys of an installation.
#[derive(Clone)]
pub struct Keys {
    current: Secret,
    former: Vec<Secret>,
}

/// The keys that derive from one secret.
#[derive(Clone)]
struct Secret {
    return_path: hmac::Key,
    header_field: hmac::Key,
    unsubscribe: hmac::Key,
    tracking: hmac::Key,
}

impl Secret {
    fn new(secret: &[u8; 32]) -> Self {
        let root = hmac::Key::new(HMAC_SHA256, secret);
        let derive = |label: &[u8]| hmac::Key::new(HMAC_SHA256, hmac::sign(&root, label).as_ref());
        Self {
            return_path: derive(b"return path"),
            header_field: derive(b"header field"),
            unsubscribe: derive(b"unsubscribe"),
            tracking: derive(b"tracking"),
        }
    }

    fn key(&self, purpose: Purpose) -> &hmac::Key {
        match purpose {
            Purpose::ReturnPath => &self.return_path,
            Purpose::HeaderField => &self.header_field,
            Purpose::Unsubscribe => &self.unsubscribe,
            Purpose::Tracking => &self.tracking,
        }
    }
}

impl Keys {
    /// New tokens use `current`. Tokens made with a `former` key stay valid.
    pub fn new(current: &[u8; 32], former: &[[u8; 32]]) -> Self {
        Self { current: Secret::new(current), former: former.iter().map(Secret::new).collect() }
    }

    pub(crate) fn mac(&self, purpose: Purpose, text: &[u8]) -> [u8; MAC_BYTES] {
        mac(self.current.key(purpose), text)
    }

    pub(crate) fn verify(&self, purpose: Purpose, found: &[u8], text: &[u8]) -> bool {
        self.secrets().any(|secret| verify(secret.key(purpose), found, text))
    }

    fn secrets(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&self.current).chain(&self.former)
    }
}

fn mac(key: &hmac::Key, text: &[u8]) -> [u8; MAC_BYTES] {
    let mut mac = [0; MAC_BYTES];
    mac.copy_from_slice(&hmac::sign(key, text).as_ref()[..MAC_BYTES]);
    mac
}

fn verify(key: &hmac::Key, found: &[u8], text: &[u8]) -> bool {
    verify_slices_are_equal(&mac(key, text), found).is_ok()
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(..)")
    }
}
