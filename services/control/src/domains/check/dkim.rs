//! The public key of a DKIM selector (RFC 6376 section 3.6.1).

use std::collections::HashSet;

use routing::Answer;

use super::{Finding, Resolve, missing};

/// The maximum length of a string in a TXT record. Some DNS providers truncate longer texts.
const STRING_LIMIT: usize = 255;
/// The base64 characters that SubjectPublicKeyInfo puts in front of an RSA key of 2048 bits or more (PKCS #1).
const RSA_HEADER_LEN: usize = 32;
/// The SubjectPublicKeyInfo prefix of an Ed25519 key, in base64.
const ED25519_HEADER: &str = "MCowBQYDK2VwAyEA";

pub(super) async fn check(dns: &impl Resolve, domain: &str, name: &str, expected: &str) -> Finding {
    let found = match dns.txt(name).await {
        Answer::Found(found) => found,
        Answer::Missing => return missing(dns, domain, name, expected).await,
        Answer::Silence => return Finding::unknown(),
    };
    let [text] = &found[..] else {
        let advice = "there are several records, and receivers may use any of them; keep only the one printed here";
        return Finding::wrong(found, advice);
    };
    let key = tag(text, "p").unwrap_or_default();
    let wanted = tag(expected, "p").unwrap_or_default();
    let is_pkcs1 = key_type(expected) == "rsa" && wanted.get(RSA_HEADER_LEN..) == Some(&key);
    let mistake = if key == wanted || is_pkcs1 {
        diagnose_tags(text, expected)
    } else {
        Some(diagnose_key(text, &key, &wanted))
    };
    if let Some(advice) = mistake {
        let quotes = "it has quotes or backslashes in its text; enter the text without them";
        let advice = if text.contains(['"', '\\']) { quotes } else { advice };
        return Finding::wrong(found, advice);
    }
    let remark = if list_has(text, "t", &["y"]) == Some(true) {
        "t=y says that the domain is only testing DKIM, and receivers may treat its mail as unsigned; remove it"
    } else if is_pkcs1 {
        "the key is in PKCS #1 form, which some receivers cannot read; replace it with the text that domain show prints"
    } else {
        ""
    };
    Finding::good(found).with_remark(remark)
}

/// Explains why receivers reject a record that has the right key (RFC 6376 sections 3.2 and 6.1.2).
fn diagnose_tags(text: &str, expected: &str) -> Option<&'static str> {
    let first = text.split(';').next().unwrap_or_default();
    let advice = if !is_tag_list(text) {
        "a tag is malformed or appears twice; replace it with the text printed here"
    } else if tag(text, "v").is_some() && tag(first, "v").as_deref() != Some("DKIM1") {
        "v=DKIM1 must come first, in capital letters"
    } else if key_type(text) != key_type(expected) {
        "k= does not name the type of the key; write it as it is printed here"
    } else if list_has(text, "h", &["sha256"]) == Some(false) {
        "h= does not allow sha256, which Postrider signs with; remove h="
    } else if list_has(text, "s", &["email", "*"]) == Some(false) {
        "s= does not allow the key for email; remove s="
    } else {
        return None;
    };
    Some(advice)
}

/// Explains why `text` has `key` instead of `wanted`.
fn diagnose_key(text: &str, key: &str, wanted: &str) -> &'static str {
    if key.is_empty() {
        "p= is empty or missing, which revokes the key; replace it with the text printed here"
    } else if text.len() == STRING_LIMIT || is_truncated(key, wanted) {
        "the key is cut off; split the text into strings of at most 255 characters, as the zone file has it (-o zone)"
    } else if key.strip_prefix(ED25519_HEADER) == Some(wanted) {
        "an Ed25519 key is published without its ASN.1 header; replace it with the text printed here"
    } else {
        "it is another key; replace it with the text printed here"
    }
}

fn is_tag_list(text: &str) -> bool {
    let text = text.trim_ascii_end();
    let mut names = HashSet::new();
    let mut tags = text.strip_suffix(';').unwrap_or(text).split(';');
    tags.all(|tag| {
        let name = tag.split_once('=').map_or("", |(name, _)| name.trim_ascii());
        tag.is_ascii()
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_')
            && names.insert(name)
    })
}

fn key_type(text: &str) -> String {
    tag(text, "k").unwrap_or_else(|| "rsa".to_owned())
}

/// Whether the list in the tag `name` has one of `wanted`. `None` if there is no such tag.
fn list_has(text: &str, name: &str, wanted: &[&str]) -> Option<bool> {
    tag(text, name).map(|list| list.split(':').any(|item| wanted.contains(&item)))
}

fn is_truncated(key: &str, wanted: &str) -> bool {
    key.len() < wanted.len() && wanted.starts_with(key)
}

/// The value of a tag, without whitespace, which is insignificant in a key.
pub(super) fn tag(text: &str, name: &str) -> Option<String> {
    let mut tags = text.split(';').filter_map(|tag| tag.split_once('='));
    let (_, value) = tags.find(|(found, _)| found.trim() == name)?;
    Some(value.split_whitespace().collect())
}
