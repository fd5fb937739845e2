//! Encodes a message's mailing list after the token in an unsubscribe link: `<token>-<list>`.
//!
//! Both parts are case-insensitive letters and digits, so that no mail program changes them. The
//! list has its own MAC, which covers the token, so a recipient cannot name another list.

use data_encoding::BASE32_NOPAD_NOCASE as BASE32;

use crate::Purpose::Unsubscribe;
use crate::keys::MAC_BYTES;
use crate::{Keys, Token};

impl Token {
    /// The last part of an unsubscribe link: the token and, after a hyphen, the message's `list` unless that is empty.
    pub fn mint_link(&self, list: &str, keys: &Keys) -> String {
        let token = self.mint(Unsubscribe, keys);
        if list.is_empty() {
            return token;
        }
        let mac = keys.mac(Unsubscribe, &self.with_list(list.as_bytes()));
        let list = BASE32.encode(&[mac.as_slice(), list.as_bytes()].concat());
        format!("{token}-{}", list.to_ascii_lowercase())
    }

    /// The list that `text` names, if it was minted for this token.
    pub fn list_in(&self, text: &str, keys: &Keys) -> Option<String> {
        let bytes = BASE32.decode(text.as_bytes()).ok()?;
        let (mac, list) = bytes.split_at_checked(MAC_BYTES)?;
        let is_ours = !list.is_empty() && keys.verify(Unsubscribe, mac, &self.with_list(list));
        String::from_utf8(list.to_vec()).ok().filter(|_| is_ours)
    }

    /// The bytes that the list's MAC covers. They differ from the token's own, because a list's
    /// name is never empty.
    fn with_list(&self, list: &[u8]) -> Vec<u8> {
        [self.signed(Unsubscribe).as_slice(), list].concat()
    }
}

#[cfg(test)]
mod tests {
    use model::{JobId, RecipientKey, Timestamp};

    use super::*;

    fn token(recipient: &str) -> Token {
        let recipient = RecipientKey::of(&recipient.parse().unwrap());
        let tenant = "acme".parse().unwrap();
        Token::new(&tenant, JobId::fresh(), recipient, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn a_list_is_read_behind_its_own_token_alone() {
        let keys = Keys::new(&[1; 32], &[]);
        let ann = token("ann@b.example");
        let bob = token("bob@b.example");
        let text = ann.mint_link("news & více", &keys);
        let (first, list) = text.split_once('-').unwrap();
        assert_eq!(first, ann.mint(Unsubscribe, &keys));
        assert!(list.bytes().all(|octet| octet.is_ascii_alphanumeric()));
        let named = Some("news & více".to_owned());
        assert_eq!(ann.list_in(list, &keys), named);
        assert_eq!(ann.list_in(&list.to_uppercase(), &keys), named);
        let changed = Keys::new(&[2; 32], &[[1; 32]]);
        assert_eq!(ann.list_in(list, &changed), named);

        assert_eq!(bob.list_in(list, &keys), None);
        assert_eq!(ann.list_in(list, &Keys::new(&[2; 32], &[])), None);
        let other = list.replace(&list[20..21], if &list[20..21] == "a" { "b" } else { "a" });
        assert_eq!(ann.list_in(&other, &keys), None);
        assert_eq!(ann.mint_link("", &keys), ann.mint(Unsubscribe, &keys));
        // The token's own MAC names no list.
        let mac = BASE32.decode(first.as_bytes()).unwrap()[29..].to_vec();
        assert_eq!(ann.list_in(&BASE32.encode(&mac), &keys), None);
    }
}
