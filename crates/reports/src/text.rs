//! The readable text of a report.

use std::borrow::Cow;

use mail_parser::decoders::html::html_to_text;
use mail_parser::{Message, MessagePart, PartType};

use crate::wording::{FAILURES, says};

/// The maximum text that is read. No real report has more.
pub(crate) const TEXT_LIMIT: usize = 64 * 1024;

/// HTML elements that do not end a line.
const INLINE: [&str; 16] = [
    "a", "abbr", "b", "big", "code", "em", "font", "i", "o:p", "small", "span", "strong", "tt",
    "u", "wbr", "img",
];

/// The first informative text part, and the parts before it, where gateways put warnings. Falls
/// back to the raw body if the MIME structure is broken.
pub(crate) fn text_of(message: &Message<'_>) -> String {
    let parts = message.text_body.iter().filter_map(|id| message.parts.get(*id as usize));
    let mut all = String::new();
    for text in parts.filter_map(readable) {
        all.push_str(limited(&text));
        if is_informative(&text) || all.len() >= TEXT_LIMIT {
            return all;
        }
        all.push_str("\n\n");
    }
    if !all.is_empty() {
        return all;
    }
    let root = message.parts.first();
    let body = root.map_or(0, |root| root.offset_body as usize);
    let body = message.raw_message.get(body..).unwrap_or_default();
    String::from_utf8_lossy(&body[..body.len().min(TEXT_LIMIT)]).into_owned()
}

/// Whether a text names an address or a failure.
fn is_informative(text: &str) -> bool {
    text.contains('@') || says(&limited(text).to_lowercase(), &FAILURES)
}

/// The text of a part, if it has any.
fn readable<'a>(part: &'a MessagePart<'_>) -> Option<Cow<'a, str>> {
    let text = match &part.body {
        PartType::Text(text) => Cow::Borrowed(text.as_ref()),
        PartType::Html(html) => Cow::Owned(lines_of(limited(html))),
        _ => return None,
    };
    (!text.trim().is_empty()).then_some(text)
}

/// HTML as lines: the library's own conversion keeps style sheets, and joins the cells of a table.
fn lines_of(html: &str) -> String {
    let mut text = String::with_capacity(html.len());
    let mut is_hidden = false;
    for (at, piece) in html.split('<').enumerate() {
        let (tag, words) = match piece.split_once('>') {
            Some((tag, words)) if at > 0 => (tag, words),
            _ => ("a", piece),
        };
        let name = tag.split([' ', '\t', '\r', '\n']).next().unwrap_or_default().to_lowercase();
        match name.as_str() {
            "style" | "script" | "head" => is_hidden = true,
            "/style" | "/script" | "/head" => is_hidden = false,
            name if !INLINE.contains(&name.trim_matches('/')) => text.push_str("<br>"),
            _ => {}
        }
        if !is_hidden {
            text.push_str(words);
        }
    }
    html_to_text(&text)
}

/// The innermost boundary of parts embedded in a text, for messages whose Content-Type was lost or
/// truncated.
pub(crate) fn boundary_in(text: &str) -> Option<&str> {
    let lines = || text.lines().map(str::trim_end);
    let is_part = |(line, next): &(&str, &str)| {
        let is_header = next.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("content-"));
        let is_outer = next.to_ascii_lowercase().contains("multipart/");
        line.len() > 2
            && line.starts_with("--")
            && !line.contains(['"', ' '])
            && is_header
            && !is_outer
    };
    let (line, _) = lines().zip(lines().skip(1)).find(is_part)?;
    Some(&line[2..])
}

pub(crate) fn limited(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_LIMIT)]
}
