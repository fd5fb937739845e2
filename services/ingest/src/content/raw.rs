//! Normalizes a raw message to its canonical form.
//!
//! Canonical means: every line ends in CRLF and has at most 998 bytes, there is no NUL, the header section is valid,
//! and there is exactly one From, Date and Message-ID. Then no receiver can read two messages where one was sent. A
//! message is rejected only for its From field, or for the size of its header section. Takes linear time.

mod author;
mod charset;
mod header;

use std::borrow::Cow;

use lettre::message::header::{Date, Headers};
use mail_parser::DateTime;
use memchr::{memchr, memchr_iter, memmem};
use model::{Address, Domain, MessageId, Timestamp};
use smtp::mime::fit_lines;
pub(crate) use smtp::mime::{LINE_LIMIT, with_crlf};

use self::author::Author;
use self::charset::Charset;
pub(crate) use self::header::repaired_header;

/// The beginning of the names of the fields that set options.
pub(crate) const OPTION_PREFIX: &str = "X-Postrider-";
/// The fields in which other vendors' clients set options.
pub(crate) const SENDGRID_OPTIONS: &str = "X-SMTPAPI";
pub(crate) const MAILGUN_OPTIONS: &str = "X-Mailgun-Recipient-Variables";
/// The maximum bytes of a header section. Large providers accept half of this, or less.
pub(crate) const HEADER_LIMIT: usize = 1 << 20;
/// The most bytes without a space that fit on one line after a field's name.
const WORD_LIMIT: usize = 900;
/// Fields that may appear only once (RFC 5322 section 3.6).
const SINGLE: [&str; 10] = [
    "From",
    "Sender",
    "Reply-To",
    "To",
    "Cc",
    "Message-ID",
    "In-Reply-To",
    "References",
    "Date",
    "Subject",
];
/// Fields that are removed: blind copies, and the fields that a final delivery adds (RFC 5321
/// section 4.4), as in a message taken from a mailbox. Delivered-To stays, because it detects
/// loops. Content-Length would be wrong after a repair.
const REMOVED: [&str; 6] =
    ["Bcc", "Resent-Bcc", "Return-Path", "Envelope-To", "Delivery-Date", "Content-Length"];
/// Fields that are removed if they are empty.
const NEVER_EMPTY: [&str; 7] =
    ["From", "Sender", "Reply-To", "To", "Cc", "In-Reply-To", "References"];

/// The time for the Date field of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MessageDate {
    /// The message is sent at once. The time is used only if it has no date.
    Now(Timestamp),
    /// The message is scheduled for this time. It also replaces an earlier date, unless the message
    /// is signed.
    Scheduled(Timestamp),
}

impl MessageDate {
    pub(crate) fn time(self) -> Timestamp {
        match self {
            Self::Now(time) | Self::Scheduled(time) => time,
        }
    }
}

/// A message in canonical form, and its From address.
#[derive(Debug)]
pub(crate) struct CanonicalMessage {
    pub(crate) bytes: Vec<u8>,
    pub(crate) from: Address,
}

/// Makes `raw` canonical. `sender` is the envelope sender, which stands in for a missing From address. The error says
/// what is wrong and how to correct it.
pub(crate) fn canonicalize(
    raw: &[u8],
    sender: Option<&Address>,
    id: MessageId,
    dated: MessageDate,
) -> Result<CanonicalMessage, String> {
    let (header, body) = header::split(raw)?;
    let fields = kept_fields(&header, dated);
    let charset = Charset::of(&header, body);
    let author = Author::of(&fields, sender, charset)?;
    let mut bytes = Vec::with_capacity(raw.len() + 256);
    write_missing(&fields, &author, id, dated, &mut bytes);
    write_fields(&fields, &author, charset, &mut bytes);
    write_body(body, &mut bytes);
    Ok(CanonicalMessage { bytes: fit_lines(bytes), from: author.address })
}

/// Repairs the header section and line ends of `raw`, without adding, removing or rewriting any field.
pub(crate) fn with_repaired_lines(raw: &[u8]) -> Result<Vec<u8>, String> {
    let (mut bytes, body) = header::split(raw)?;
    write_body(body, &mut bytes);
    Ok(bytes)
}

/// The fields of `header` that are sent.
fn kept_fields(header: &[u8], dated: MessageDate) -> Vec<&[u8]> {
    let mut fields: Vec<&[u8]> = fields(header).filter(|field| !counts_as_missing(field)).collect();
    if let MessageDate::Scheduled(at) = dated
        && !fields.iter().any(|field| is(field, "DKIM-Signature"))
    {
        fields.retain(|field| !is(field, "Date") || date(value(field)) >= Some(at.as_second()));
    }
    fields
}

/// Writes the required fields that are not among `fields`.
fn write_missing(
    fields: &[&[u8]],
    author: &Author,
    id: MessageId,
    dated: MessageDate,
    out: &mut Vec<u8>,
) {
    let lacks = |name| !fields.iter().any(|field| is(field, name));
    if lacks("Message-ID") {
        out.extend_from_slice(message_id_field(id, author.address.domain()).as_bytes());
    }
    if lacks("Date") {
        out.extend_from_slice(date_field(dated.time()).as_bytes());
    }
    if lacks("From") {
        out.extend_from_slice(&author.field);
    }
}

/// Writes `fields` in their order. If a field that may appear only once is repeated, address lists
/// are joined. For other fields the first wins.
fn write_fields(fields: &[&[u8]], author: &Author, charset: Charset, out: &mut Vec<u8>) {
    let mut written = Vec::new();
    for field in fields {
        let single = SINGLE.into_iter().find(|name| is(field, name));
        match single {
            Some(name) if written.contains(&name) => continue,
            Some("From") => out.extend_from_slice(&author.field),
            Some("Subject") => out.extend_from_slice(&charset.subject(field)),
            Some(name @ ("To" | "Cc" | "Reply-To")) => write_joined(fields, name, out),
            Some(_) | None => out.extend_from_slice(field),
        }
        written.extend(single);
    }
}

/// Writes one field with the addresses of all fields called `name`.
fn write_joined(fields: &[&[u8]], name: &str, out: &mut Vec<u8>) {
    let mut named = fields.iter().filter(|field| is(field, name));
    out.extend_from_slice(named.next().copied().unwrap_or_default());
    for field in named {
        let end = out.iter().rposition(|byte| !b", \t\r\n".contains(byte));
        out.truncate(end.map_or(0, |last| last + 1));
        out.extend_from_slice(b",\r\n ");
        out.extend_from_slice(value(field).trim_ascii_start());
    }
}

/// Writes the empty line that ends the header section, and `body` with CRLF line ends.
fn write_body(body: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"\r\n");
    if !body.is_empty() {
        out.extend_from_slice(&with_crlf(body));
    }
}

/// Strips a UTF-8 byte order mark, which Windows programs add invisibly.
pub(crate) fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// The offset of the first empty line, where the header section ends for every receiver.
pub(crate) fn end_of_header(lines: &[u8]) -> usize {
    if lines.starts_with(b"\r\n") {
        return 0;
    }
    let end = memmem::find(lines, b"\r\n\r\n");
    end.map_or(lines.len(), |end| end + 2)
}

/// The fields of `header`, each with its folded lines.
///
/// Splits by lines only. A parser that reads values could take the next field for part of a
/// malformed one, and that field would then escape the checks.
pub(crate) fn fields(mut header: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mut ends = memchr_iter(b'\n', header).map(|end| end + 1);
        let end = ends.find(|end| !matches!(header.get(*end), Some(b' ' | b'\t')))?;
        let (field, rest) = header.split_at(end);
        header = rest;
        Some(field)
    })
}

/// Whether `field` is called `name`.
pub(crate) fn is(field: &[u8], name: &str) -> bool {
    let actual = field.split(|byte| *byte == b':').next();
    actual.is_some_and(|actual| actual.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether a header field, or its name, begins with `X-Postrider-` or has another vendor's options.
pub(crate) fn is_option(field: &[u8]) -> bool {
    let begin = field.get(..OPTION_PREFIX.len());
    begin.is_some_and(|begin| begin.eq_ignore_ascii_case(OPTION_PREFIX.as_bytes()))
        || is(field, SENDGRID_OPTIONS)
        || is(field, MAILGUN_OPTIONS)
}

/// The value of `field`, including its folded lines.
pub(crate) fn value(field: &[u8]) -> &[u8] {
    memchr(b':', field).map_or(b"", |colon| &field[colon + 1..])
}

/// Whether `field` counts as missing, because it is always removed, or is empty or malformed.
fn counts_as_missing(field: &[u8]) -> bool {
    let is_one_of = |names: &[&str]| names.iter().any(|name| is(field, name));
    is_one_of(&REMOVED)
        || is_option(field)
        || is_one_of(&NEVER_EMPTY) && is_blank(value(field))
        || is(field, "Message-ID") && !is_message_id(value(field))
        || is(field, "Date") && date(value(field)).is_none()
}

/// Whether `value` has only whitespace and punctuation, such as `<>`.
pub(crate) fn is_blank(value: &[u8]) -> bool {
    value.iter().all(|byte| byte.is_ascii_whitespace() || b"<>,;\"".contains(byte))
}

/// Whether `value` is like `<something>`. RFC 5322 also requires an `@`, but many programs omit it.
pub(crate) fn is_message_id(value: &[u8]) -> bool {
    let id = value.trim_ascii().strip_prefix(b"<");
    let id = id.and_then(|id| id.split(|byte| *byte == b'>').next());
    let is_id = |id: &[u8]| {
        let is_halved = id.starts_with(b"@") || id.ends_with(b"@");
        (1..=WORD_LIMIT).contains(&id.len())
            && !is_halved
            && !id.iter().any(u8::is_ascii_whitespace)
    };
    id.is_some_and(is_id) && value.contains(&b'>')
}

/// Parses the value of a Date field into Unix seconds.
fn date(value: &[u8]) -> Option<i64> {
    let date = DateTime::parse_rfc822(std::str::from_utf8(value).ok()?)?;
    date.is_valid().then(|| date.to_timestamp())
}

/// [`with_crlf`] for owned bytes, without a copy if they need no change.
pub(crate) fn into_crlf(raw: Vec<u8>) -> Vec<u8> {
    let repaired = match with_crlf(&raw) {
        Cow::Owned(repaired) => Some(repaired),
        Cow::Borrowed(_) => None,
    };
    repaired.unwrap_or(raw)
}

/// Checks that the header section is valid and that no line is too long. `lines` has CRLF line ends.
pub(crate) fn check_lines(lines: &[u8]) -> Result<(), String> {
    let mut in_header = true;
    let mut begin = 0;
    let ends = memchr_iter(b'\n', lines).chain([lines.len()]);
    for (index, end) in ends.enumerate() {
        let line = &lines[begin..end];
        begin = end + 1;
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let number = index + 1;
        in_header = in_header && !line.is_empty();
        if line.len() > LINE_LIMIT {
            let remedy = if in_header {
                "fold the field: continue it on a new line that begins with a space"
            } else {
                "encode the part as quoted-printable or base64"
            };
            return Err(format!(
                "line {number} has {} bytes, more than the {LINE_LIMIT} of RFC 5322; {remedy}",
                line.len()
            ));
        }
        if in_header && !is_header_line(line, index) {
            return Err(format!(
                "line {number} is not a header field (RFC 5322 section 2.2); \
                 begin with fields such as \"From: ann@example.com\" and put an empty line before the body"
            ));
        }
    }
    Ok(())
}

/// Whether `line` is "Name: value", or continues the previous field.
fn is_header_line(line: &[u8], index: usize) -> bool {
    if matches!(line.first(), Some(b' ' | b'\t')) {
        return index > 0;
    }
    let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
    name.len() < line.len() && !name.is_empty() && name.iter().all(|byte| matches!(byte, 33..=126))
}

/// A Message-ID field for the message `id` from `domain`.
pub(crate) fn message_id_field(id: MessageId, domain: &Domain) -> String {
    format!("Message-ID: {}\r\n", id.in_header(domain))
}

/// A Date field for `time`, in UTC.
pub(crate) fn date_field(time: Timestamp) -> String {
    let mut headers = Headers::new();
    headers.set(Date::from(std::time::SystemTime::from(time)));
    headers.to_string()
}

/// Asserts the invariants of [`canonicalize`] for any input. Called by the property tests and by `make fuzz`.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(input: &[u8]) {
    let again = |raw: &[u8]| {
        canonicalize(
            raw,
            "sender@example.com".parse().ok().as_ref(),
            MessageId::from_bytes([7; 16]),
            MessageDate::Now(Timestamp::UNIX_EPOCH),
        )
    };
    let Ok(made) = again(input) else {
        return;
    };
    let lines = made.bytes.split(|byte| *byte == b'\n');
    for line in lines {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        assert!(line.len() <= LINE_LIMIT, "a line of {} bytes", line.len());
        assert!(!line.contains(&b'\r') && !line.contains(&0));
    }
    assert_eq!(
        memchr::memchr_iter(b'\n', &made.bytes).count(),
        memchr::memchr_iter(b'\r', &made.bytes).count()
    );
    assert!(made.bytes.ends_with(b"\r\n"));
    for name in ["from", "date", "message-id"] {
        let header = made.bytes.split(|byte| *byte == b'\n');
        let header = header.take_while(|line| *line != b"\r");
        let named = |line: &&[u8]| {
            let field = line.split(|byte| *byte == b':').next().unwrap_or_default();
            field.eq_ignore_ascii_case(name.as_bytes())
        };
        assert_eq!(header.filter(named).count(), 1, "{name} fields");
    }
    let from = fields(&made.bytes).find(|field| is(field, "From"));
    let from = String::from_utf8_lossy(value(from.unwrap_or_default()));
    assert_eq!(model::author(&from).ok().as_ref(), Some(&made.from));
    match again(&made.bytes) {
        Ok(same) => assert!(same.bytes == made.bytes && same.from == made.from, "not canonical"),
        Err(why) => panic!("the canonical message is refused: {why}"),
    }
}

#[cfg(test)]
mod tests;
