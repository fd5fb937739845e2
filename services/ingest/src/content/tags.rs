//! Checks the tags of a message, and adds those that django-anymail writes into its header.
//!
//! Every job and every event has a copy of the tags, so their size is limited.

use std::collections::BTreeMap;

use access::refusal::violations::Violations;
use api::{METADATA_TAG, TAG_NAME_LIMIT};

use super::compose::decoded;
use super::raw::{end_of_header, fields, is, value};

/// The maximum number of tags.
pub(crate) const TAGS_LIMIT: usize = 64;
/// The maximum bytes of all names and values together.
const TAG_BYTES_LIMIT: usize = 8 << 10;

type Tags = BTreeMap<String, String>;

/// Adds a violation of `field` for each invalid tag, and if there are too many.
pub(crate) fn check_tags(field: &str, tags: &Tags, violations: &mut Violations) {
    for (name, _) in tags.iter().filter(|(name, value)| !is_valid(name, value)) {
        let rule = format!(
            "needs a name of 1 to {TAG_NAME_LIMIT} bytes, and must have no control characters"
        );
        violations.add(format!("{field}[{name:.64}]"), rule);
    }
    if !fit(tags) {
        let count = tags.len();
        let bytes = size(tags);
        let problem = format!(
            "has {count} entries with {bytes} bytes, and may have {TAGS_LIMIT} with {TAG_BYTES_LIMIT}; remove some"
        );
        violations.add(field, problem);
    }
}

/// Adds the labels in X-Tag and X-Tags, and the text of X-Metadata. `content` is canonical.
///
/// These fields are part of the mail, and never stop it. If they do not fit, returns a warning.
pub(crate) fn add_header_tags(content: &[u8], tags: &mut Tags) -> Option<String> {
    let header = &content[..end_of_header(content)];
    let found = fields(header).flat_map(tags_in).filter(|(name, value)| is_valid(name, value));
    let mut all: Tags = found.take(TAGS_LIMIT + 1).collect();
    if all.is_empty() {
        return None;
    }
    all.extend(tags.clone());
    if !fit(&all) {
        return Some(
            "X-Tag, X-Tags and X-Metadata are too long for tags, so events lack them".to_owned(),
        );
    }
    *tags = all;
    None
}

fn tags_in(field: &[u8]) -> Vec<(String, String)> {
    let text = || {
        let unfolded = String::from_utf8_lossy(value(field)).replace("\r\n", "").replace('\t', " ");
        decoded(unfolded.trim()).into_owned()
    };
    if is(field, "X-Metadata") {
        vec![(METADATA_TAG.to_owned(), text())]
    } else if is(field, "X-Tag") {
        vec![(text(), String::new())]
    } else if is(field, "X-Tags") {
        let labels: Vec<String> = serde_json::from_str(&text()).unwrap_or_default();
        labels.into_iter().map(|label| (label, String::new())).collect()
    } else {
        Vec::new()
    }
}

fn is_valid(name: &str, value: &str) -> bool {
    (1..=TAG_NAME_LIMIT).contains(&name.len())
        && !name.chars().chain(value.chars()).any(char::is_control)
}

fn fit(tags: &Tags) -> bool {
    tags.len() <= TAGS_LIMIT && size(tags) <= TAG_BYTES_LIMIT
}

fn size(tags: &Tags) -> usize {
    tags.iter().map(|(name, value)| name.len() + value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn tags_may_be_labels_or_long_but_not_too_large_together() {
        let is_accepted = |pairs: &[(&str, &str)]| {
            let mut violations = Violations::default();
            check_tags("tags", &tags(pairs), &mut violations);
            violations.finish(Some(())).is_ok()
        };
        let long = "x".repeat(5000);
        assert!(is_accepted(&[("welcome", ""), ("cart", &long)]));
        assert!(!is_accepted(&[("order", &long), ("cart", &long)]));
        assert!(!is_accepted(&[("", "1")]));
        assert!(!is_accepted(&[("a", "1\n")]));
    }

    #[test]
    fn the_fields_of_anymail_become_tags() {
        let content = "X-Tag: a\r\nx-tag: =?utf-8?q?=C3=BC?=\r\nX-Tags: [\"b\", \"own\"]\r\n\
                       X-Metadata: {\"id\":\r\n 7}\r\n\r\nX-Tag: body\r\n";
        let mut all = tags(&[("own", "1")]);
        assert_eq!(add_header_tags(content.as_bytes(), &mut all), None);
        let metadata = (METADATA_TAG, r#"{"id": 7}"#);
        assert_eq!(all, tags(&[("a", ""), ("b", ""), ("ü", ""), ("own", "1"), metadata]));
    }

    #[test]
    fn fields_that_do_not_fit_are_a_warning() {
        let content = format!("X-Metadata: {}\r\n\r\n", "x".repeat(9000));
        let mut all = tags(&[("own", "1")]);
        assert!(add_header_tags(content.as_bytes(), &mut all).is_some());
        assert_eq!(all, tags(&[("own", "1")]));
    }
}
