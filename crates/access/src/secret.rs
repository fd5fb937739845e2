//! Checks the secrets of API keys, and makes their digests.

use sha2::{Digest as _, Sha256};

/// The minimum length of an API key.
pub const MIN_KEY_LENGTH: usize = 16;
/// The minimum number of distinct characters in an API key.
const MIN_DISTINCT_CHARACTERS: usize = 5;
/// Empty and placeholder keys, whose digests are refused.
const PLACEHOLDER_KEYS: [&str; 16] = [
    "",
    "\n",
    "\r\n",
    " ",
    "-",
    "null",
    "none",
    "undefined",
    "key",
    "KEY",
    "$KEY",
    "secret",
    "password",
    "changeme",
    "change-me",
    "test",
];

/// Parses a key digest from 64 hexadecimal digits. Refuses the digests of placeholders.
pub fn parse_digest(hex: &str) -> Result<[u8; 32], &'static str> {
    let found = from_hex(hex).ok_or("the digest of a key must be 64 hexadecimal digits")?;
    if PLACEHOLDER_KEYS.iter().any(|text| digest(text) == found) {
        return Err(
            "is the digest of an empty or placeholder key, so a variable was probably not set; create a key with \
             `openssl rand -hex 32`, and its digest with `printf %s \"$KEY\" | sha256sum`",
        );
    }
    Ok(found)
}

/// Checks that `key` is hard to guess and valid in an HTTP header.
pub fn check_key(key: &str) -> Result<(), &'static str> {
    let mut characters = key.as_bytes().to_vec();
    characters.sort_unstable();
    characters.dedup();
    if key.len() < MIN_KEY_LENGTH {
        return Err("key must have 16 characters or more");
    }
    if !key.bytes().all(|character| character.is_ascii_graphic()) {
        return Err("key must be visible ASCII without spaces, because it is sent in a header");
    }
    if characters.len() < MIN_DISTINCT_CHARACTERS {
        return Err(
            "key repeats a few characters and can be guessed; create one with `openssl rand -hex 32`",
        );
    }
    Ok(())
}

/// The text of `key_sha256` for an API key.
pub fn key_sha256(key: &str) -> String {
    digest(key).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The SHA-256 of an API key.
pub fn digest(key: &str) -> [u8; 32] {
    Sha256::digest(key).into()
}

fn from_hex(hex: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> =
        hex.chars().map(|c| c.to_digit(16).map(|d| d as u8)).collect::<Option<_>>()?;
    let bytes: Vec<u8> =
        digits.chunks(2).map(|pair| pair.iter().fold(0, |byte, digit| byte << 4 | digit)).collect();
    if digits.len() == 64 { bytes.try_into().ok() } else { None }
}
