//! Extracts the message summary that events carry, such as the subject and the Message-ID.

use model::MessageSummary;

use super::CheckedContent;
use super::compose::decoded;
use super::raw::{end_of_header, fields, is, value};

/// The maximum bytes of a subject or a Message-ID. Each job and each event has a copy.
const MAX_TEXT_BYTES: usize = 256;
/// Enough of a field for [`MAX_TEXT_BYTES`] of text in any encoding.
const MAX_FIELD_BYTES: usize = 4096;

/// The summary of `content`, without the name of the API key.
pub(crate) fn summary(content: &CheckedContent) -> MessageSummary {
    let header = &content.bytes[..end_of_header(&content.bytes)];
    let unfolded = |name| {
        let found = fields(header).find(|field| is(field, name));
        let found = found.map(value).unwrap_or_default();
        String::from_utf8_lossy(&found[..found.len().min(MAX_FIELD_BYTES)]).replace("\r\n", "")
    };
    MessageSummary {
        subject: short_subject(&unfolded("Subject")),
        from: content.from.to_string(),
        header_message_id: short_line(&unfolded("Message-ID")),
        size: content.bytes.len() as u64,
        ..MessageSummary::default()
    }
}

/// Decodes, sanitizes and truncates a subject for a summary.
pub(crate) fn short_subject(text: &str) -> String {
    short_line(&decoded(&text[..text.floor_char_boundary(MAX_FIELD_BYTES)]))
}

/// Sanitizes and truncates `text` for a summary.
pub(crate) fn short_line(text: &str) -> String {
    let text = text.trim();
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_decoded_into_one_short_line() {
        let subject = |header: &str| {
            let content = CheckedContent {
                bytes: format!("{header}\r\n\r\nSubject: in the body\r\n").into(),
                from: "me@shop.example".parse().unwrap(),
                warnings: Vec::new(),
                needs_to: false,
            };
            summary(&content).subject
        };
        assert_eq!(subject("subject: Your\r\n order"), "Your order");
        assert_eq!(subject("Subject: =?utf-8?q?Gr=C3=BC?=\r\n =?utf-8?q?=C3=9Fe?="), "Grüße");
        assert_eq!(subject("Subject: a\x1b[2Jb"), "a [2Jb");
        assert_eq!(subject(&format!("Subject: {}", "€".repeat(2000))), "€".repeat(85));
        assert_eq!(subject("To: ann@example.com"), "");
    }
}
