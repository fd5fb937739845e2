//! Makes every line end in CRLF.

use std::borrow::Cow;

use memchr::memchr2;

/// Converts every bare CR and bare LF to CRLF, and ends the text in CRLF. Borrows `raw` if nothing
/// changes. CR CR LF counts as one line end: some programs add a CR before every LF, even in a
/// CRLF.
pub fn with_crlf(raw: &[u8]) -> Cow<'_, [u8]> {
    if is_crlf(raw) {
        return raw.into();
    }
    let mut lines = Vec::with_capacity(raw.len() + 2);
    let mut rest = raw;
    while let Some(end) = memchr2(b'\r', b'\n', rest) {
        lines.extend_from_slice(&rest[..end]);
        rest = &rest[end..];
        let returns = rest.iter().take_while(|octet| **octet == b'\r').count();
        let (ends, length) = match rest.get(returns) {
            Some(b'\n') => (1, returns + 1),
            Some(_) | None => (returns, returns),
        };
        lines.extend_from_slice(&b"\r\n".repeat(ends));
        rest = &rest[length..];
    }
    lines.extend_from_slice(rest);
    if !rest.is_empty() || lines.is_empty() {
        lines.extend_from_slice(b"\r\n");
    }
    lines.into()
}

/// Whether every CR and every LF is part of a CRLF, and the last octets are one.
fn is_crlf(raw: &[u8]) -> bool {
    // Branch-free, so that the loop vectorises.
    let neighbours = raw.iter().zip(raw.get(1..).unwrap_or_default());
    let invalid = neighbours
        .fold(false, |invalid, (one, next)| invalid | ((*one == b'\r') != (*next == b'\n')));
    !invalid && raw.ends_with(b"\r\n") && !raw.starts_with(b"\n")
}
