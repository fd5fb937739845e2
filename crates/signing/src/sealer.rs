//! Encrypts private keys with the secret of the installation. So read access to the directory is not enough to sign
//! mail.

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The length of an AES-256 key.
const SECRET_LEN: usize = 32;
/// The length of the id that identifies the secret used for a ciphertext.
const ID_LEN: usize = 8;

/// The text is not a valid secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "must be 32 random bytes, in base64 or as 64 hexadecimal digits; make one with: openssl rand -base64 32"
)]
pub struct SecretError;

/// Why something cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// It was encrypted with another secret.
    #[error("was encrypted with another secret")]
    OtherSecret,
    /// The ciphertext was changed, or belongs to another record.
    #[error("is damaged")]
    Damaged,
}

/// Encrypts and decrypts with one secret: AES-256-GCM.
pub struct Sealer {
    key: RandomizedNonceKey,
    id: [u8; ID_LEN],
    /// The key from which other keys are derived.
    origin: Prk,
}

impl Sealer {
    /// Parses a secret in base64 or hexadecimal.
    pub fn new(secret: &str) -> Result<Self, SecretError> {
        let secret = decode(secret.trim()).ok_or(SecretError)?;
        let key = RandomizedNonceKey::new(&AES_256_GCM, &secret).map_err(|_| SecretError)?;
        let mut id = [0; ID_LEN];
        id.copy_from_slice(&digest(&SHA256, &secret).as_ref()[..ID_LEN]);
        let origin = Salt::new(HKDF_SHA256, &[]).extract(&secret);
        Ok(Self { key, id, origin })
    }

    /// An id of this secret that reveals nothing about it.
    pub fn name(&self) -> String {
        self.id.iter().map(|octet| format!("{octet:02x}")).collect()
    }

    /// Derives a key for `purpose` (HKDF, RFC 5869). It reveals neither the secret nor the keys for
    /// other purposes.
    pub fn derive(&self, purpose: &str) -> Result<[u8; SECRET_LEN], SecretError> {
        let mut key = [0; SECRET_LEN];
        let purpose = [purpose.as_bytes()];
        let derived = self.origin.expand(&purpose, HKDF_SHA256);
        let filled = derived.and_then(|derived| derived.fill(&mut key));
        filled.map(|()| key).map_err(|_| SecretError)
    }

    /// Encrypts `plain`, with `place` as associated data. Decryption needs the same `place`.
    pub fn seal(&self, plain: &[u8], place: &str) -> Result<Vec<u8>, SealError> {
        let mut text = plain.to_vec();
        let nonce = self
            .key
            .seal_in_place_append_tag(Aad::from(place), &mut text)
            .map_err(|_| SealError::Damaged)?;
        Ok([&self.id[..], nonce.as_ref(), &text].concat())
    }

    /// Whether this secret encrypted `sealed`. Decrypts nothing.
    pub fn has_sealed(&self, sealed: &[u8]) -> bool {
        sealed.starts_with(&self.id)
    }

    /// Decrypts what [`seal`](Self::seal) made.
    pub fn open(&self, sealed: &[u8], place: &str) -> Result<Vec<u8>, SealError> {
        if sealed.len() < ID_LEN + NONCE_LEN {
            return Err(SealError::Damaged);
        }
        if !self.has_sealed(sealed) {
            return Err(SealError::OtherSecret);
        }
        let (nonce, text) = sealed[ID_LEN..].split_at(NONCE_LEN);
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| SealError::Damaged)?;
        let mut text = text.to_vec();
        let plain = self.key.open_in_place(nonce, Aad::from(place), &mut text);
        let length = plain.map_err(|_| SealError::Damaged)?.len();
        text.truncate(length);
        Ok(text)
    }
}

impl std::fmt::Debug for Sealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sealer(..)")
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    let is_hex = text.len() == 2 * SECRET_LEN && text.bytes().all(|c| c.is_ascii_hexdigit());
    let bytes = if is_hex {
        let pair = |at| u8::from_str_radix(&text[at..at + 2], 16).ok();
        (0..text.len()).step_by(2).map(pair).collect()
    } else {
        STANDARD.decode(text).ok()
    };
    bytes.filter(|bytes: &Vec<u8>| bytes.len() == SECRET_LEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

    #[test]
    fn a_sealed_key_opens_with_its_secret_in_its_place() {
        let sealer = Sealer::new(SECRET).unwrap();
        let sealed = sealer.seal(b"key", "acme/shop.example/s1").unwrap();
        let open = |sealer: &Sealer, sealed: &[u8], place| sealer.open(sealed, place);
        assert_eq!(open(&sealer, &sealed, "acme/shop.example/s1").unwrap(), b"key");
        assert_eq!(open(&sealer, &sealed, "eve/x/s1"), Err(SealError::Damaged));
        let other = Sealer::new(&"ab".repeat(32)).unwrap();
        assert_eq!(open(&other, &sealed, "acme/shop.example/s1"), Err(SealError::OtherSecret));
        for at in ID_LEN..sealed.len() {
            let mut tampered = sealed.clone();
            tampered[at] ^= 1;
            let opened = open(&sealer, &tampered, "acme/shop.example/s1");
            assert_eq!(opened, Err(SealError::Damaged), "octet {at}");
        }
        assert_eq!(open(&sealer, b"", ""), Err(SealError::Damaged));
    }

    #[test]
    fn each_purpose_has_a_key_of_its_own() {
        let derive = |secret: &str, purpose| Sealer::new(secret).unwrap().derive(purpose).unwrap();
        let key = derive(SECRET, "return paths");
        assert_eq!(key, derive(SECRET, "return paths"));
        assert_ne!(key, derive(SECRET, "links"));
        assert_ne!(key, derive(&"ab".repeat(32), "return paths"));
    }

    #[test]
    fn a_secret_of_another_length_is_refused() {
        let hex = "30313233343536373839616263646566".repeat(2);
        for good in [SECRET, &format!("{SECRET}\n"), &hex] {
            assert!(Sealer::new(good).is_ok(), "{good:?}");
        }
        for bad in ["", "secret", &SECRET[4..], &"ab".repeat(31)] {
            assert_eq!(Sealer::new(bad).unwrap_err(), SecretError, "{bad:?}");
        }
    }
}
