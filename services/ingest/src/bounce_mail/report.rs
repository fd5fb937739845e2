//! Composes a bounce mail (RFC 6522): a human-readable part, a delivery status (RFC 3464), and the
//! header of the original message.

use classify::Classifier;
use lettre::message::header::{ContentTransferEncoding, ContentType};
use lettre::message::{Body, SinglePart};
use model::{Address, Failure};

use super::recipient::FailedRecipient;
use crate::content::compose::{decoded, to_field};
use crate::content::raw::{LINE_LIMIT, date_field, fields, is, value};

/// The maximum bytes of the original Subject or Message-ID. Longer values are not quoted.
const MAX_QUOTED_BYTES: usize = 500;

/// Composes the bounce mail `to` the sender for the `failures` of one message. The result is deterministic.
pub(super) fn write(
    failures: &[Failure],
    to: &Address,
    from: &Address,
    classifier: &Classifier,
) -> Vec<u8> {
    let Some(last) = failures.last() else {
        return Vec::new();
    };
    let recipients = failures.iter();
    let recipients = recipients.map(|failure| FailedRecipient::new(&failure.event, classifier));
    let recipients: Vec<FailedRecipient<'_>> = recipients.collect();
    let boundary = format!("failed-{}", last.event.message_id);
    let mut mail = header(last, to, from, &boundary).into_bytes();
    let mut parts = vec![
        SinglePart::plain(text(last, &recipients)),
        verbatim("message/delivery-status", status(last, &recipients).as_bytes()),
    ];
    if !last.header.is_empty() {
        parts.push(verbatim("text/rfc822-headers", &last.header));
    }
    for part in parts {
        mail.extend(format!("--{boundary}\r\n").into_bytes());
        mail.extend(part.formatted());
    }
    mail.extend(format!("--{boundary}--\r\n").into_bytes());
    mail
}

fn header(last: &Failure, to: &Address, from: &Address, boundary: &str) -> String {
    // Only ASCII can be copied into our header fields.
    let in_ascii = |name| original(last, name).filter(|value| value.is_ascii());
    let subject = match in_ascii("Subject") {
        Some(subject) => format!("Subject: Undeliverable: {subject}\r\n"),
        None => "Subject: Undeliverable\r\n".to_owned(),
    };
    // These fields let mail clients thread the bounce with the original.
    let about = in_ascii("Message-ID");
    let about = about.map(|id| format!("In-Reply-To: {id}\r\nReferences: {id}\r\n"));
    [
        format!("From: Mail Delivery System <{from}>\r\n"),
        to_field(to),
        subject,
        date_field(last.event.occurred_at),
        about.unwrap_or_default(),
        "Auto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n".to_owned(),
        format!(
            "Content-Type: multipart/report; report-type=delivery-status;\r\n boundary=\"{boundary}\"\r\n\r\n"
        ),
    ]
    .concat()
}

/// The unfolded value of a header field of the original, unless it is empty or too long.
fn original(failure: &Failure, name: &str) -> Option<String> {
    let field = fields(&failure.header).find(|field| is(field, name))?;
    let value = std::str::from_utf8(value(field)).ok()?;
    let value = value.replace("\r\n", "").trim().to_owned();
    (1..=MAX_QUOTED_BYTES).contains(&value.len()).then_some(value)
}

/// The human-readable part.
fn text(last: &Failure, recipients: &[FailedRecipient<'_>]) -> String {
    let addresses = match recipients.len() {
        1 => "address",
        _ => "addresses",
    };
    let recipients: Vec<String> = recipients.iter().map(FailedRecipient::text).collect();
    let subject = original(last, "Subject").map(|subject| decoded(&subject).into_owned());
    let subject = subject.map(|subject| format!("  Subject: {subject}\r\n"));
    format!(
        "Your message could not be delivered to the following {addresses}:\r\n\r\n{}\r\n\
         This notice applies only to the {addresses} above.\r\n\r\n\
         Original message:\r\n{}  {}  ID: {}\r\n",
        recipients.join("\r\n"),
        subject.unwrap_or_default(),
        date_field(last.event.accepted_at),
        last.event.message_id,
    )
}

/// The delivery status: the per-message fields, and then the fields of each recipient.
fn status(last: &Failure, recipients: &[FailedRecipient<'_>]) -> String {
    let about_message = format!(
        "Reporting-MTA: dns; {}\r\nArrival-{}",
        last.host,
        date_field(last.event.accepted_at)
    );
    let groups = recipients.iter().map(FailedRecipient::fields);
    let groups: Vec<String> = std::iter::once(about_message).chain(groups).collect();
    groups.join("\r\n")
}

/// Builds a part with unchanged lines, or as quoted-printable if they are too long or not ASCII.
fn verbatim(media_type: &str, lines: &[u8]) -> SinglePart {
    let seven_bit = ContentTransferEncoding::SevenBit;
    let quoted = ContentTransferEncoding::QuotedPrintable;
    let plain = || Body::dangerous_pre_encoded(lines.to_vec(), seven_bit);
    let mut each = lines.split(|byte| *byte == b'\n');
    let body = if lines.is_ascii() && each.all(|line| line.len() <= LINE_LIMIT) {
        plain()
    } else {
        Body::new_with_encoding(lines.to_vec(), quoted).unwrap_or_else(|_| plain())
    };
    let media_type = ContentType::parse(media_type).unwrap_or(ContentType::TEXT_PLAIN);
    SinglePart::builder().content_type(media_type).body(body)
}

#[cfg(test)]
mod tests;
