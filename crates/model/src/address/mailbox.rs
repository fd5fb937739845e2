//! Parses the addresses of a header field (RFC 5322 section 3.4).
//!
//! The available libraries remove the quotes of a local part, do not support comments, or end an address at a comma
//! in a name. Parsing takes time in proportion to the length of the text.

use crate::{Address, AddressError};

/// One address as it was written, not yet validated as an [`Address`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Mailbox {
    /// `local-part@domain`, without comments and without spaces around the `@`.
    pub address: String,
    /// The position of the `<` before the address. The text before it is the name.
    pub bracket: Option<usize>,
    /// The text in comments, where old programs write the name.
    pub comment: String,
}

/// Why the author of a message is not known.
#[derive(Debug, thiserror::Error)]
pub enum AuthorError {
    /// The field does not have exactly one address.
    #[error("From field holds {0} addresses; exactly one is needed")]
    Count(usize),
    /// The address is invalid.
    #[error("From field: {given:?} {problem}")]
    Address {
        /// Its first characters.
        given: String,
        /// What is wrong with it.
        problem: AddressError,
    },
}

/// Finds the author of a message in the value of its From field, which may have folded lines. This address decides
/// who may send, and which domain signs.
pub fn author(from: &str) -> Result<Address, AuthorError> {
    match &mailboxes(&from.replace("\r\n", ""))[..] {
        [Mailbox { address, .. }] => Address::accept(address).map_err(|problem| {
            AuthorError::Address { given: address.chars().take(64).collect(), problem }
        }),
        several => Err(AuthorError::Count(several.len())),
    }
}

/// The addresses in `text`, the value of an unfolded field. Skips group names, and names without an
/// address.
pub fn mailboxes(text: &str) -> Vec<Mailbox> {
    let mut found = Vec::new();
    let mut mailbox = Mailbox::default();
    let mut in_brackets = false;
    let mut has_comments = true;
    let mut at = 0;
    while let Some(c) = text[at..].chars().next() {
        let begin = at;
        let rest = &text[begin..];
        at += c.len_utf8();
        match c {
            '(' if has_comments => match end_of_comment(rest) {
                Some(length) => {
                    mailbox.comment.push_str(&rest[1..length - 1]);
                    at = begin + length;
                    continue;
                }
                // An unclosed comment, such as a smiley. Stop looking for comments, or parsing
                // would take quadratic time.
                None => has_comments = false,
            },
            '"' => at = begin + end_of_quotes(rest),
            '[' => at = begin + rest.find(']').unwrap_or(rest.len() - 1) + 1,
            ',' | ';' if !in_brackets => {
                found.extend(std::mem::take(&mut mailbox).finished());
                continue;
            }
            // The text before a colon is a group name or an obsolete route.
            ':' => {
                mailbox.address.clear();
                continue;
            }
            '<' if !in_brackets => {
                if mailbox.bracket.is_some() {
                    found.extend(std::mem::take(&mut mailbox).finished());
                }
                mailbox.address.clear();
                mailbox.bracket = Some(begin);
                in_brackets = true;
                continue;
            }
            '>' if in_brackets => {
                in_brackets = false;
                continue;
            }
            _ => {}
        }
        if in_brackets || mailbox.bracket.is_none() {
            mailbox.address.push_str(&text[begin..at]);
        }
    }
    if in_brackets {
        // Keep the unclosed bracket, so that validation fails.
        mailbox.address.insert(0, '<');
    }
    found.extend(mailbox.finished());
    found
}

impl Mailbox {
    /// Trims the address. Returns `None` if there is only a name.
    fn finished(mut self) -> Option<Self> {
        self.address = match self.address.rsplit_once('@') {
            Some((local, domain)) => format!("{}@{}", local.trim(), domain.trim()),
            None if self.bracket.is_some() => self.address.trim().to_owned(),
            None => String::new(),
        };
        (!self.address.is_empty()).then_some(self)
    }
}

/// The length of the comment at the start of `text`, if it is closed. Comments can be nested.
fn end_of_comment(text: &str) -> Option<usize> {
    let mut depth = 0;
    let mut escaped = false;
    for (at, octet) in text.bytes().enumerate() {
        match octet {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'(' => depth += 1,
            b')' if depth == 1 => return Some(at + 1),
            b')' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// The length of the quoted string that `text` begins with; all of `text` where it does not end.
fn end_of_quotes(text: &str) -> usize {
    let mut escaped = false;
    for (at, octet) in text.bytes().enumerate().skip(1) {
        match octet {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Vec<String> {
        let found = mailboxes(text).into_iter();
        found.map(|mailbox| mailbox.address).collect()
    }

    #[test]
    fn every_form_of_an_address_is_read() {
        for (text, expected) in [
            ("ann@x.example", "ann@x.example"),
            ("\"front desk\"@shop.example", "\"front desk\"@shop.example"),
            ("Shop <\"a,b>c@d\"@shop.example>", "\"a,b>c@d\"@shop.example"),
            ("\"Lee, Ann <a@b>\" <ann@x.example>", "ann@x.example"),
            ("ann@x.example <ann@x.example>", "ann@x.example"),
            ("ann (at home, (a@b)) @ x.example (Ann)", "ann@x.example"),
            ("Sad :( <ann@x.example>", "ann@x.example"),
            ("Team: Ann <ann@x.example>;", "ann@x.example"),
            ("<@a.example,@b.example:ann@x.example>", "ann@x.example"),
            ("Lee, Ann <ann@x.example>", "ann@x.example"),
            ("ann@[IPv6:::1]", "ann@[IPv6:::1]"),
        ] {
            assert_eq!(addresses(text), [expected], "{text}");
        }
    }

    #[test]
    fn address_lists_are_split() {
        for text in [
            "a@x.example, b@x.example",
            "a <a@x.example> <b@x.example>",
            "Team: a@x.example, b@x.example;",
        ] {
            assert_eq!(addresses(text), ["a@x.example", "b@x.example"], "{text}");
        }
        for text in ["", " , ,", "ann", "<>", "undisclosed-recipients:;", "\"a@b"] {
            assert_eq!(addresses(text).len(), usize::from(text == "\"a@b"), "{text}");
        }
    }

    #[test]
    fn parsing_brackets_takes_linear_time() {
        for text in ["(", "\"", "<", "[", "(\\", "<a@b>", "[a]", "()"] {
            mailboxes(&text.repeat(1 << 17));
        }
    }
}
