//! Finds the recipient's address in a report.

use model::{Address, RecipientKey};

/// The maximum number of addresses compared per report. The recipient's is in one of the first
/// fields.
const MAX_ADDRESSES: usize = 200;

/// The address in `content` that has this `key`. The key comes from a token, so a forged report cannot
/// name another address.
pub(crate) fn address_in(content: &[u8], key: RecipientKey) -> Option<Address> {
    let words = content.split(|byte| byte.is_ascii_whitespace() || b"<>(),;:\"".contains(byte));
    let candidates = words.filter(|word| word.contains(&b'@'));
    let mut addresses = candidates
        .take(MAX_ADDRESSES)
        .filter_map(|word| std::str::from_utf8(word).ok()?.parse().ok());
    addresses.find(|address| RecipientKey::of(address) == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_the_token_is_found() {
        let ann: Address = "ann@b.example".parse().unwrap();
        let found = |text: &str| address_in(text.as_bytes(), RecipientKey::of(&ann));
        let named = found("From: shop@a.example\r\nTo: Ann <ann@B.example>\r\n");
        assert_eq!(named.as_ref(), Some(&ann));
        assert_eq!(found("To: joann@b.example\r\n"), None);
    }
}
