//! Finds the links of an HTML document, by the tokenizer rules of the HTML standard (section 13.2.5).
//!
//! It only skips over text, comments and other tags, which is many times faster than a full tokenizer. The fuzz target
//! compares the result with one, html5gum.

use std::ops::Range;

use memchr::{memchr, memchr_iter, memmem};

/// The most links that are kept of a document. Each takes memory, and time to examine, even if it is not tracked.
pub(crate) const MAX_ANCHORS: usize = 2000;
/// The elements whose content is text, whatever it looks like.
const RAW_TEXT: [&str; 9] = [
    "style", "title", "script", "textarea", "xmp", "iframe", "noembed", "noframes", "noscript",
];
/// The attributes that exempt a link, each with the value that it needs. The first is ours, and the others are those of
/// Amazon SES, Postmark, SendGrid, SparkPost and Mailgun.
const EXEMPTIONS: [(&str, Option<&str>); 6] = [
    ("data-no-track", None),
    ("ses:no-track", None),
    ("data-pm-no-track", None),
    ("clicktracking", Some("off")),
    ("data-msys-clicktrack", Some("0")),
    ("disable-tracking", Some("true")),
];

/// What the rewriter needs to know about a document.
#[derive(Debug, Default)]
pub(crate) struct Document {
    /// The `a` and `area` elements that have an `href` and no exemption, in order.
    pub(crate) anchors: Vec<Anchor>,
    /// Where the last `</body>` begins.
    pub(crate) end_of_body: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Anchor {
    /// The value of `href`, without its quotes.
    pub(crate) href: Range<usize>,
    /// Where its content begins.
    pub(crate) content: usize,
}

/// Reads `html`. `None` if it ends inside a tag, a comment or raw text, because programs repair that in different ways.
pub(crate) fn scan(html: &[u8]) -> Option<Document> {
    let (mut cursor, mut document) = (Cursor { html, at: 0 }, Document::default());
    while cursor.skip_past(b'<').is_some() {
        let start = cursor.at - 1;
        match html[cursor.at..] {
            [b'!', b'-', b'-', ..] => cursor.comment()?,
            [letter, ..] if letter.is_ascii_alphabetic() => {
                let has_room = document.anchors.len() < MAX_ANCHORS;
                let anchor = cursor.element()?.filter(|_| has_room);
                document.anchors.extend(anchor);
            }
            [b'/', letter, ..] if letter.is_ascii_alphabetic() => {
                cursor.at += 1;
                if is(cursor.tag_name(), "body") {
                    document.end_of_body = Some(start);
                }
                cursor.attributes(|_, _| {})?;
            }
            [b'!' | b'?' | b'/', ..] => cursor.skip_past(b'>')?,
            _ => {}
        }
    }
    Some(document)
}

/// A position in a document. Its methods return `None` if the document ends too early.
struct Cursor<'a> {
    html: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Reads a start tag from its name on, and any raw text after it. Returns the link, if it is one.
    fn element(&mut self) -> Option<Option<Anchor>> {
        let (html, name) = (self.html, self.tag_name());
        if is(name, "a") || is(name, "area") {
            let (mut href, mut is_exempt) = (None, false);
            self.attributes(|name, value| match is(name, "href") {
                true => drop(href.get_or_insert(value)),
                false => is_exempt |= exempts(name, &html[value]),
            })?;
            let content = self.at;
            return Some(
                href.filter(|_| !is_exempt)
                    .map(|href| Anchor { href, content }),
            );
        }
        self.attributes(|_, _| {})?;
        if RAW_TEXT.iter().any(|raw| is(name, raw)) {
            self.raw_text(name)?;
        }
        // This element never ends.
        (!is(name, "plaintext")).then_some(None)
    }

    fn tag_name(&mut self) -> &'a [u8] {
        let name = self.skip_until(ends_name);
        &self.html[name]
    }

    /// Reads to the end of a tag, and passes the name of each attribute and the place of its value to `visit`.
    fn attributes(&mut self, mut visit: impl FnMut(&[u8], Range<usize>)) -> Option<()> {
        loop {
            self.skip_until(|byte| !byte.is_ascii_whitespace() && byte != b'/');
            let (start, first) = (self.at, self.peek()?);
            self.at += 1;
            if first == b'>' {
                return Some(());
            }
            let name = start..self.skip_until(|byte| ends_name(byte) || byte == b'=').end;
            self.skip_until(|byte| !byte.is_ascii_whitespace());
            let value = match self.peek()? {
                b'=' => self.value()?,
                _ => self.at..self.at,
            };
            visit(&self.html[name], value);
        }
    }

    /// Reads the value of an attribute, from the `=` on.
    fn value(&mut self) -> Option<Range<usize>> {
        self.at += 1;
        self.skip_until(|byte| !byte.is_ascii_whitespace());
        let quote @ (b'"' | b'\'') = self.peek()? else {
            return Some(self.skip_until(|byte| byte.is_ascii_whitespace() || byte == b'>'));
        };
        self.at += 1;
        let start = self.at;
        self.skip_past(quote)?;
        Some(start..self.at - 1)
    }

    /// Skips a comment, from its `!--` on. The links in Outlook's conditional comments stay as they are.
    fn comment(&mut self) -> Option<()> {
        let start = self.at + "!--".len();
        let text = &self.html[start..];
        let is_end = |end: &usize| {
            matches!(
                text[..*end],
                [] | [b'-'] | [.., b'-', b'-'] | [.., b'-', b'-', b'!']
            )
        };
        self.at = start + memchr_iter(b'>', text).find(is_end)? + 1;
        Some(())
    }

    /// Skips to the end tag of the element `name`.
    fn raw_text(&mut self, name: &[u8]) -> Option<()> {
        let text = &self.html[self.at..];
        let is_end = |at: &usize| {
            let tag = text[at + 2..].split_at_checked(name.len());
            tag.is_some_and(|(tag, rest)| {
                tag.eq_ignore_ascii_case(name) && rest.first().copied().is_some_and(ends_name)
            })
        };
        let end = memmem::find_iter(text, b"</").find(is_end)?;
        self.at += end;
        // After `<!--`, a script may go on beyond its first end tag.
        (!is(name, "script") || memmem::find(&text[..end], b"<!--").is_none()).then_some(())
    }

    fn peek(&self) -> Option<u8> {
        self.html.get(self.at).copied()
    }

    fn skip_past(&mut self, byte: u8) -> Option<()> {
        self.at += memchr(byte, &self.html[self.at..])? + 1;
        Some(())
    }

    /// Moves to the first byte that `is_end`, or to the end. Returns what it has passed.
    fn skip_until(&mut self, is_end: impl Fn(u8) -> bool) -> Range<usize> {
        let (start, rest) = (self.at, &self.html[self.at..]);
        self.at += rest
            .iter()
            .position(|byte| is_end(*byte))
            .unwrap_or(rest.len());
        start..self.at
    }
}

fn ends_name(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'/' || byte == b'>'
}

fn is(text: &[u8], word: &str) -> bool {
    text.eq_ignore_ascii_case(word.as_bytes())
}

fn exempts(name: &[u8], value: &[u8]) -> bool {
    let mut exemptions = EXEMPTIONS.iter();
    exemptions.any(|(attribute, needed)| {
        is(name, attribute) && needed.is_none_or(|needed| is(value, needed))
    })
}
