//! Invitations: calendar parts that mail programs show with buttons to answer (RFC 6047).

use api::v1::Attachment;
use lettre::message::SinglePart;
use lettre::message::header::ContentType;

use super::body::text_with_crlf;
use super::files::guessed_type;

/// The media type of the attached copy. With text/calendar, some mail clients would show two invitations.
pub(super) const FILE_TYPE: &str = "application/ics";
/// The default file name of the attached copy.
pub(super) const FILE_NAME: &str = "invite.ics";

/// Converts a calendar attachment to an alternative part, where mail clients look for invitations.
///
/// Returns `None` for other attachments, and for a calendar without a METHOD (RFC 5546), which asks
/// for no reply.
pub(super) fn invitation(attachment: &Attachment) -> Option<SinglePart> {
    let guessed = attachment.content_type.is_empty().then(|| guessed_type(attachment));
    let media_type = guessed.as_ref().unwrap_or(&attachment.content_type).split(';').next()?.trim();
    if !media_type.eq_ignore_ascii_case("text/calendar") {
        return None;
    }
    let calendar = std::str::from_utf8(&attachment.content).ok()?;
    let method = calendar.lines().find_map(|line| {
        let (name, method) = line.split_once(':')?;
        name.eq_ignore_ascii_case("METHOD").then(|| method.trim())
    })?;
    let media_type = format!("text/calendar; charset=utf-8; method={method}");
    let part = SinglePart::builder().header(ContentType::parse(&media_type).ok()?);
    Some(part.body(text_with_crlf(calendar)))
}
