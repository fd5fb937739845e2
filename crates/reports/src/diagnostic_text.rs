//! Finds the diagnostic text for one recipient.

use crate::address;
use crate::mentions::{is_alias, listed};
use crate::recipient::reply_in;

/// The maximum length of one recipient's diagnostic text.
const MAX_DIAGNOSTIC_BYTES: usize = 2000;

/// The texts about `address`, most specific first: a quoted SMTP reply if there is one, then the
/// text next to the address, then the whole text.
pub(crate) fn texts_about(address: &str, text: &str) -> Vec<String> {
    let (section, listed) = section(address, text);
    let paragraph = paragraph(section);
    let reply = |text: &str| reply_in(text).map(|start| self::paragraph(&text[start..]).to_owned());
    let line = text.lines().find(|line| line.contains(address)).unwrap_or_default();
    let words = [paragraph, line];
    let words = if listed { words } else { [line, paragraph] };
    let said = [
        reply(paragraph),
        reply(section),
        reply(preface(text)),
        Some(words[0].to_owned()),
        Some(words[1].to_owned()),
        Some(section.to_owned()),
        Some(if section.is_empty() {
            text.to_owned()
        } else {
            without_other_recipients(address, text)
        }),
    ];
    let mut said: Vec<String> =
        said.into_iter().flatten().map(|said| one_line(cut(said.trim()))).collect();
    said.retain(|said| said.chars().any(char::is_alphanumeric));
    said.dedup();
    said
}

/// The text before the first recipient.
fn preface(text: &str) -> &str {
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        if listed(line).is_some() {
            return &text[..at];
        }
        at += line.len();
    }
    ""
}

/// The text from where `address` is listed to where another one is, and whether it is listed at all.
fn section<'a>(address: &str, text: &'a str) -> (&'a str, bool) {
    let mut start = None;
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        match (start, listed(line)) {
            (None, Some(found)) if address::same(found.address, address) => {
                let has_reply = reply_in(&line[..found.at.start]).is_some();
                start = Some(at + if has_reply { 0 } else { found.at.end });
            }
            (Some(start), Some(found)) if !address::same(found.address, address) => {
                return (&text[start..at], true);
            }
            _ => {}
        }
        at += line.len();
    }
    let from = start.or_else(|| mentioned(address, text));
    (from.map_or("", |from| &text[from..]), start.is_some())
}

/// The start of the text about `address`. An alias is listed below its target, and the target is
/// what failed.
fn mentioned(address: &str, text: &str) -> Option<usize> {
    let at = text.find(address)?;
    let start_of_line = |at: usize| text[..at].rfind('\n').map_or(0, |end| end + 1);
    let line = start_of_line(at);
    Some(if is_alias(&text[line..at]) {
        start_of_line(line.saturating_sub(1))
    } else {
        at + address.len()
    })
}

/// Removes the text about other recipients, which may have been refused for another reason or at
/// another step.
fn without_other_recipients(address: &str, text: &str) -> String {
    let mut is_other = false;
    let is_own =
        |line: &str| address::in_line(line).any(|found| address::same(found.address, address));
    let lines = text.split_inclusive('\n').filter(|line| {
        if line.trim().is_empty() {
            is_other = false;
        } else if listed(line).is_some() {
            is_other = !is_own(line);
        }
        !is_other
    });
    lines.collect()
}

/// The first paragraph, without leading blank lines and punctuation.
fn paragraph(text: &str) -> &str {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || ">:.,;)".contains(c));
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        if line.trim().is_empty() {
            return &text[..at];
        }
        at += line.len();
    }
    text
}

/// Unwraps a quoted reply.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_DIAGNOSTIC_BYTES)]
}
