//! Finds the links of an HTML document, by the tokenizer rules of the HTML standard (section 13.2.5).
//!
//! It only skips over text, comments and other tags, which is many times faster than a full tokenizer. The fuzz target
//! compares the result with one, html5gum.

use std::collections::HashSet;
use std::ops::Range;

use memchr::{memchr, memchr_iter, memmem};

/// The most links that are kept of a document. Each takes memory, and time to examine, even if it is not tracked.
pub(crate) const MAX_ANCHORS: usize = 2000;
/// The elements whose content is text, whatever it looks like.
const RAW_TEXT: [&str; 9] =
    ["style", "title", "script", "textarea", "xmp", "iframe", "noembed", "noframes", "noscript"];
/// The elements that are links. Outlook's buttons are the shapes of VML.
const LINKS: [&str; 2] = ["a", "area"];
const OUTLOOK_LINKS: [&str; 6] = ["a", "area", "v:roundrect", "v:rect", "v:oval", "v:shape"];
/// The elements with which a document begins if it has no `body` tag.
const CONTENT: [&str; 5] = ["a", "center", "div", "p", "table"];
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
    /// The links that have an `href` and no exemption, in order.
    pub(crate) anchors: Vec<Anchor>,
    /// Where the content of the body begins.
    pub(crate) start_of_body: Option<usize>,
    /// Where the last `</body>` begins.
    pub(crate) end_of_body: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Anchor {
    /// The value of `href`, without its quotes.
    pub(crate) href: Range<usize>,
    /// Where its content begins.
    pub(crate) content: usize,
    is_exempt: bool,
    /// Whether it is in a conditional comment, which only Outlook reads.
    is_conditional: bool,
}

impl Document {
    fn add(&mut self, anchors: impl IntoIterator<Item = Anchor>) {
        let room = MAX_ANCHORS - self.anchors.len();
        self.anchors.extend(anchors.into_iter().take(room));
    }

    /// Removes the exempt links, and their copies for Outlook, which rarely have the attribute too.
    fn remove_exempt(&mut self, html: &[u8]) {
        let href = |anchor: &Anchor| &html[anchor.href.clone()];
        let exempt = self.anchors.iter().filter(|anchor| anchor.is_exempt);
        let exempt: HashSet<&[u8]> = exempt.map(href).collect();
        let stays = |it: &Anchor| it.is_exempt || it.is_conditional && exempt.contains(href(it));
        self.anchors.retain(|anchor| !stays(anchor));
    }
}

/// Reads `html`. `None` if it ends inside a tag, a comment or raw text, because programs repair that in different ways.
pub(crate) fn scan(html: &[u8]) -> Option<Document> {
    let mut cursor = Cursor { html, at: 0 };
    let mut document = Document::default();
    while cursor.skip_past(b'<').is_some() {
        let start = cursor.at - 1;
        match html[cursor.at..] {
            [b'!', b'-', b'-', ..] => document.add(conditional_links(html, cursor.comment()?)),
            [letter, ..] if letter.is_ascii_alphabetic() => {
                let name = cursor.tag_name();
                document.add(cursor.element(name, &LINKS)?);
                if document.start_of_body.is_none() && is(name, "body") {
                    document.start_of_body = Some(cursor.at);
                } else if document.start_of_body.is_none() && is_any(name, &CONTENT) {
                    document.start_of_body = Some(start);
                }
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
    document.remove_exempt(html);
    Some(document)
}

/// The links in the `text` of a comment such as `<!--[if mso]> ... <![endif]-->`.
fn conditional_links(html: &[u8], text: Range<usize>) -> impl Iterator<Item = Anchor> {
    let html = &html[..text.end];
    let at = text.start;
    let is_conditional = html.get(at..at + 3).is_some_and(|it| is(it, "[if"));
    let at = if is_conditional { at } else { text.end };
    let mut cursor = Cursor { html, at };
    let next = move || loop {
        cursor.skip_past(b'<')?;
        if !cursor.peek()?.is_ascii_alphabetic() {
            continue;
        }
        let name = cursor.tag_name();
        // Without quotes, a tracked URL that ends in "--" would end the comment.
        if let Some(anchor) = cursor.element(name, &OUTLOOK_LINKS)?
            && matches!(html[anchor.href.start - 1], b'"' | b'\'')
        {
            return Some(Anchor { is_conditional, ..anchor });
        }
    };
    std::iter::from_fn(next)
}

/// A position in a document. Its methods return `None` if the document ends too early.
struct Cursor<'a> {
    html: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Reads a start tag after its `name`, and any raw text after it. Returns the link, if it is one of `links`.
    fn element(&mut self, name: &[u8], links: &[&str]) -> Option<Option<Anchor>> {
        let html = self.html;
        if is_any(name, links) {
            let mut href = None;
            let mut is_exempt = false;
            self.attributes(|name, value| {
                if is(name, "href") {
                    href.get_or_insert(value);
                } else {
                    is_exempt |= exempts(name, &html[value]);
                }
            })?;
            return Some(href.map(|href| Anchor {
                href,
                content: self.at,
                is_exempt,
                is_conditional: false,
            }));
        }
        self.attributes(|_, _| {})?;
        if is_any(name, &RAW_TEXT) {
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
            let start = self.at;
            let first = self.peek()?;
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

    /// Skips a comment, from its `!--` on. Returns the place of its text.
    fn comment(&mut self) -> Option<Range<usize>> {
        let start = self.at + "!--".len();
        let text = &self.html[start..];
        let is_end = |end: &usize| {
            matches!(text[..*end], [] | [b'-'] | [.., b'-', b'-'] | [.., b'-', b'-', b'!'])
        };
        self.at = start + memchr_iter(b'>', text).find(is_end)? + 1;
        Some(start..self.at - 1)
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
        let start = self.at;
        let rest = &self.html[self.at..];
        self.at += rest.iter().position(|byte| is_end(*byte)).unwrap_or(rest.len());
        start..self.at
    }
}

fn ends_name(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'/' || byte == b'>'
}

fn is(text: &[u8], word: &str) -> bool {
    text.eq_ignore_ascii_case(word.as_bytes())
}

fn is_any(text: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| is(text, word))
}

fn exempts(name: &[u8], value: &[u8]) -> bool {
    let mut exemptions = EXEMPTIONS.iter();
    exemptions.any(|(attribute, needed)| {
        is(name, attribute) && needed.is_none_or(|needed| is(value, needed))
    })
}
