//! Reads header fields that are neither ASCII nor UTF-8.

use std::borrow::Cow;

use email_encoding::headers::rfc2047;
use email_encoding::headers::writer::EmailWriter;
use mail_parser::decoders::charsets::map::charset_decoder;
use memchr::memmem;

use super::{WORD_LIMIT, value};
use crate::content::compose::decoded;

/// How many bytes of the body are searched for the charset of its first part.
const FIRST_PART: usize = 4 << 10;

/// The charset of a message's text, which mail programs also assume for its header fields.
#[derive(Debug, Clone, Copy)]
pub(super) struct Charset<'a> {
    header: &'a [u8],
    body: &'a [u8],
}

impl<'a> Charset<'a> {
    pub(super) fn of(header: &'a [u8], body: &'a [u8]) -> Self {
        let body = &body[..body.len().min(FIRST_PART)];
        Self { header, body }
    }

    /// The unfolded value of `field`, read as UTF-8, or else in the declared charset, or else as Windows-1252.
    pub(super) fn text(self, field: &[u8]) -> String {
        let bytes = value(field).trim_ascii();
        let text = String::from_utf8(bytes.to_vec()).unwrap_or_else(|_| {
            let declared = declared(self.header).or_else(|| declared(self.body));
            let decoder = declared.as_deref().and_then(charset_decoder);
            match decoder.or_else(|| charset_decoder(b"windows-1252")) {
                Some(decode) => decode(bytes),
                None => String::from_utf8_lossy(bytes).into_owned(),
            }
        });
        text.replace("\r\n", "")
    }

    /// The Subject `field`, as encoded words if it is not UTF-8 or has a word that is too long for a line.
    pub(super) fn subject(self, field: &[u8]) -> Cow<'_, [u8]> {
        let mut words = field.split(u8::is_ascii_whitespace);
        if std::str::from_utf8(field).is_ok() && words.all(|word| word.len() <= WORD_LIMIT) {
            return field.into();
        }
        let mut encoded = "Subject: ".to_owned();
        let mut writer = EmailWriter::new(&mut encoded, "Subject: ".len(), 0, false);
        // Writing to a string cannot fail.
        rfc2047::encode(&decoded(&self.text(field)), &mut writer).unwrap_or_default();
        drop(writer);
        (encoded + "\r\n").into_bytes().into()
    }
}

/// The value of the first `charset` parameter in `text`, in lower case.
fn declared(text: &[u8]) -> Option<Vec<u8>> {
    let text = text.to_ascii_lowercase();
    let value = &text[memmem::find(&text, b"charset=")? + "charset=".len()..];
    let name = value.iter().copied().skip_while(|byte| *byte == b'"');
    Some(name.take_while(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)).collect())
}
