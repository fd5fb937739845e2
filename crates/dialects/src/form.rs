//! Reads the fields of a form, URL-encoded or multipart (RFC 7578), one at a time.

use bytes::{Buf as _, Bytes};
use http::request::Parts;
use memchr::{memchr, memmem};
use percent_encoding::percent_decode;

use crate::Error;
use crate::dialect::header_text;

/// The maximum number of header fields of a part. Clients send up to four.
const MAX_PART_HEADERS: usize = 16;

/// How the body of a request is a form. Fields can also be in its query.
#[derive(Clone)]
pub(crate) struct Form {
    query: Bytes,
    /// The line break and the text before each part. `None`: the body is URL-encoded.
    delimiter: Option<String>,
}

/// A field of a form, or a file.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) filename: String,
    pub(crate) content_type: String,
    pub(crate) value: Bytes,
}

impl Form {
    pub(crate) fn of(head: &Parts) -> Result<Self, Error> {
        let content_type = header_text(head, "content-type").unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default();
        let delimiter = match &*media_type.trim().to_ascii_lowercase() {
            "" | "application/x-www-form-urlencoded" => None,
            "multipart/form-data" => match parameter(content_type, "boundary") {
                Some(boundary) if !boundary.is_empty() => Some(format!("\r\n--{boundary}")),
                _ => return Err(Error::invalid("Content-Type", "has no boundary; add it")),
            },
            _ => {
                let problem = "must be multipart/form-data or application/x-www-form-urlencoded";
                return Err(Error::invalid("Content-Type", problem));
            }
        };
        let query = head.uri.query().unwrap_or_default().to_owned().into();
        Ok(Self { query, delimiter })
    }

    /// The fields of the query and of `body`. An error is the last item.
    pub(crate) fn entries(
        &self,
        body: &Bytes,
    ) -> impl Iterator<Item = Result<Entry, Error>> + use<> {
        let (encoded, parts) = match &self.delimiter {
            Some(delimiter) => (Bytes::new(), Some(multipart(body.clone(), delimiter.clone()))),
            None => (body.clone(), None),
        };
        let pairs = url_encoded(self.query.clone()).chain(url_encoded(encoded));
        pairs.map(Ok).chain(parts.into_iter().flatten())
    }
}

impl Entry {
    pub(crate) fn text(&self) -> Result<String, Error> {
        let text = str::from_utf8(&self.value).map(str::to_owned);
        text.map_err(|_| Error::invalid(&self.name, "is not UTF-8; send it as UTF-8"))
    }
}

/// The fields of a query, or of a body in that format.
pub(crate) fn url_encoded(mut rest: Bytes) -> impl Iterator<Item = Entry> {
    let decoded = |text: &[u8]| {
        let spaced = Vec::from_iter(text.iter().map(|c| if *c == b'+' { b' ' } else { *c }));
        Vec::from_iter(percent_decode(&spaced))
    };
    let pairs = std::iter::from_fn(move || {
        let length = memchr(b'&', &rest).unwrap_or(rest.len());
        let pair = (!rest.is_empty()).then(|| rest.split_to(length))?;
        rest.advance(rest.len().min(1));
        Some(pair)
    });
    pairs.filter(|pair| !pair.is_empty()).map(move |pair| {
        let (name, value) = pair.split_at(memchr(b'=', &pair).unwrap_or(pair.len()));
        Entry {
            name: String::from_utf8_lossy(&decoded(name)).into(),
            value: decoded(value.get(1..).unwrap_or_default()).into(),
            ..Entry::default()
        }
    })
}

/// The parts of `body`. A body without its last boundary is an error, because its last part may be cut off.
fn multipart(body: Bytes, delimiter: String) -> impl Iterator<Item = Result<Entry, Error>> {
    let malformed = || {
        Error::invalid(
            "body",
            "is not complete multipart/form-data with the boundary of Content-Type",
        )
    };
    // The first boundary needs no line break before it.
    let first = &delimiter.as_bytes()["\r\n".len()..];
    let start = memmem::find(&body, first).map(|at| body.slice(at + first.len()..));
    let mut next = (!body.is_empty()).then_some(start);
    std::iter::from_fn(move || {
        let Some(rest) = next.take()? else {
            return Some(Err(malformed()));
        };
        if rest.starts_with(b"--") {
            return None;
        }
        let end = memmem::find(&rest, delimiter.as_bytes());
        let entry = end.and_then(|end| {
            let entry = part(&rest.slice(..end))?;
            next = Some(Some(rest.slice(end + delimiter.len()..)));
            Some(entry)
        });
        Some(entry.ok_or_else(malformed))
    })
}

/// Reads what stands between two boundaries.
fn part(text: &Bytes) -> Option<Entry> {
    let start = memchr(b'\n', text).filter(|end| text[..*end].trim_ascii().is_empty())? + 1;
    let mut headers = [httparse::EMPTY_HEADER; MAX_PART_HEADERS];
    let httparse::Status::Complete((length, headers)) =
        httparse::parse_headers(&text[start..], &mut headers).ok()?
    else {
        return None;
    };
    let header = |name: &str| {
        let found = headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        found.map(|header| String::from_utf8_lossy(header.value))
    };
    let disposition = header("content-disposition")?;
    let name = parameter(&disposition, "name")?;
    let mut value = text.slice(start + length..);
    if header("content-transfer-encoding").is_some_and(|it| it.eq_ignore_ascii_case("base64")) {
        value = crate::mail::from_base64(&name, &value).ok()?;
    }
    // RFC 7578 forbids `filename*`, but .NET and others send it.
    let extended = parameter(&disposition, "filename*").and_then(|text| {
        let encoded = text.splitn(3, '\'').nth(2)?;
        Some(percent_decode(encoded.as_bytes()).decode_utf8_lossy().into_owned())
    });
    let filename = extended.or_else(|| parameter(&disposition, "filename")).unwrap_or_default();
    let content_type = header("content-type").unwrap_or_default().into_owned();
    Some(Entry { name, filename, content_type, value })
}

/// The parameter `wanted` of a header such as `form-data; name="to"`.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let mut rest = header.split_once(';')?.1;
    loop {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => unquoted(quoted),
            None => {
                let (token, after) = after.split_once(';').unwrap_or((after, ""));
                (token.trim().to_owned(), after)
            }
        };
        if name.rsplit(';').next()?.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after;
    }
}

/// Splits `text` at its closing quote. Browsers and many libraries write a quote as `%22`, and others as `\"`.
fn unquoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut rest = text.chars();
    while let Some(c) = rest.next().filter(|c| *c != '"') {
        let is_escape = c == '\\' && rest.as_str().starts_with(['"', '\\']);
        value.extend(if is_escape { rest.next() } else { Some(c) });
    }
    (value.replace("%22", "\""), rest.as_str())
}
