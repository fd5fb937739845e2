//! The result of parsing a message.

use std::borrow::Cow;

use crate::parts::Parts;
use crate::{Headers, Recipient, automatic, complaint, dsn, free_form, notice, with_stack_for};

/// A parsed report.
#[derive(Debug, Clone)]
pub struct Report {
    /// The kind of report.
    pub kind: Kind,
    /// The headers of the original message, as far as the report contains them.
    pub original: Headers,
    /// Its own subject, unfolded and with encoded words decoded.
    pub subject: String,
    /// Its human-readable text, decoded, without the original message. At most 64 KiB.
    pub text: String,
}

/// The kinds of reports.
#[derive(Debug, Clone)]
pub enum Kind {
    /// A delivery status notification. Has at least one recipient.
    Delivery(Vec<Recipient>),
    /// A recipient reported a message as spam, or opted out.
    Complaint(Complaint),
    /// An automatic reply (RFC 3834), with its sender if known. It has no effect.
    AutomaticReply(Option<String>),
    /// Not a usable report.
    Unread(UnreadReason),
}

/// A complaint from a feedback loop.
#[derive(Debug, Clone)]
pub struct Complaint {
    /// The type of the complaint (RFC 5965 section 7.3): "abuse", "opt-out", "not-spam", ...
    pub feedback_type: String,
    /// The recipient who complained, unless the provider hides the address.
    pub recipient: Option<String>,
}

/// Why a message could not be read as a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnreadReason {
    /// It has no headers.
    NoMail,
    /// It is an ordinary mail, or a read receipt.
    NoReport,
    /// It reports a failure, and names no recipient.
    NoRecipient,
}

impl UnreadReason {
    /// The reason in words.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NoMail => "this is not a message: it has no headers",
            Self::NoReport => "this is not a report about a message",
            Self::NoRecipient => "this reports a failure, but names no recipient",
        }
    }
}

/// Parses a message as received over SMTP, or its beginning. Lines may have any length, and end in
/// CRLF, LF or CR.
pub fn read(mail: &[u8]) -> Report {
    let Some(parts) = with_stack_for(mail, || Parts::of(&without_bare_cr(mail))) else {
        return Report {
            kind: Kind::Unread(UnreadReason::NoMail),
            original: Headers::default(),
            subject: String::new(),
            text: String::new(),
        };
    };
    let kind = dsn::read(&parts)
        .or_else(|| complaint::read(&parts))
        .or_else(|| notice::read(&parts))
        .or_else(|| automatic::detect_by_markers(&parts))
        .or_else(|| free_form::read(&parts))
        .or_else(|| automatic::detect_by_declaration(&parts))
        .unwrap_or(Kind::Unread(UnreadReason::NoReport));
    Report { kind, original: parts.original, subject: parts.subject, text: parts.text }
}

/// Turns a bare CR into a line end that the parser knows. CR CR LF, which a second conversion to CRLF makes, is one line end.
fn without_bare_cr(mail: &[u8]) -> Cow<'_, [u8]> {
    let is_bare = |pair: &[u8]| pair[0] == b'\r' && pair[1] != b'\n';
    if !mail.windows(2).any(is_bare) {
        return Cow::Borrowed(mail);
    }
    let mut normalized = Vec::with_capacity(mail.len());
    for mut line in mail.split(|byte| *byte == b'\n') {
        while let Some(shorter) = line.strip_suffix(b"\r") {
            line = shorter;
        }
        for part in line.split(|byte| *byte == b'\r') {
            normalized.extend_from_slice(part);
            normalized.extend_from_slice(b"\r\n");
        }
    }
    Cow::Owned(normalized)
}
