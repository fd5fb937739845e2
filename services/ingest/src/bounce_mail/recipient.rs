//! The part of a bounce mail about one recipient.

use classify::{Classifier, Diagnosis, Reason, Refusal};
use model::{Address, EnhancedCode, Event, EventKind};

use crate::content::raw::date_field;

/// The maximum characters of a diagnostic code, which must fit on one line.
const MAX_DIAGNOSTIC_CHARS: usize = 900;
/// RFC 3463: the delivery time has expired.
const EXPIRED: EnhancedCode = EnhancedCode(4, 4, 7);
/// RFC 3463: delivery not authorized. Used for suppressed recipients.
const NOT_AUTHORIZED: EnhancedCode = EnhancedCode(5, 7, 1);
/// RFC 3463: other undefined status.
const UNDEFINED: EnhancedCode = EnhancedCode(5, 0, 0);

/// A recipient that did not get the message, and the reason.
pub(super) struct FailedRecipient<'a> {
    event: &'a Event,
    refusal: Refusal<'a>,
    reason: Reason,
}

impl<'a> FailedRecipient<'a> {
    /// `event` is the terminal event of the job.
    pub(super) fn new(event: &'a Event, classifier: &Classifier) -> Self {
        let refusal = match &event.reply {
            Some(reply) => Refusal {
                code: Some(reply.code()),
                enhanced: reply.enhanced(),
                text: reply.text(),
                stage: None,
                provider: event.hop.as_ref().map(|hop| &hop.provider),
            },
            None => Refusal::read(&event.detail),
        };
        let read = classifier.diagnose(&refusal).reason;
        // The worker knew more when it classified the reply. Trust the text only if it agrees with
        // that class.
        let agrees = |reason: &&Reason| Some(reason.class()) == event.bounce_class;
        let mut reasons = std::iter::once(&read).chain(Reason::ALL);
        let reason = reasons.find(agrees).copied();
        Self { event, refusal, reason: reason.unwrap_or(read) }
    }

    /// The human-readable text: the address, an explanation, and the server's reply.
    pub(super) fn text(&self) -> String {
        let Event { recipient, reply, hop, detail, .. } = self.event;
        let host = hop.as_ref().map(|hop| hop.mx_host.as_str());
        let host = host.filter(|host| !host.is_empty());
        let reported = match (reply, host) {
            (Some(reply), Some(host)) => format!("  {host} replied: {reply}\r\n"),
            (Some(reply), None) => format!("  The server replied: {reply}\r\n"),
            (None, _) if detail.is_empty() => String::new(),
            (None, _) => format!("  Details: {detail}\r\n"),
        };
        format!("{recipient}\r\n  {}\r\n{reported}", self.explanation())
    }

    /// Explains what happened and what to do.
    fn explanation(&self) -> &'static str {
        match self.event.kind {
            EventKind::Expired if self.event.suspended_by.is_some() => {
                "The message was held back here until it expired. Nothing is known to be wrong with this address. Ask your mail administrator."
            }
            EventKind::Expired => {
                "Delivery kept failing until the message expired. Send it again later."
            }
            EventKind::Quarantined => {
                "The mail system could not process the message. Send it again, and contact your mail administrator if it still fails."
            }
            EventKind::Suppressed => {
                "This address is on the suppression list. If it should get mail again, ask your mail administrator to remove it."
            }
            EventKind::Bounced
            | EventKind::Accepted
            | EventKind::Deferred
            | EventKind::Delivered
            | EventKind::Cancelled
            | EventKind::Complained
            | EventKind::Unsubscribed
            | EventKind::Opened
            | EventKind::Clicked => {
                Diagnosis { reason: self.reason, suppresses: self.event.is_dead_address }
                    .explanation()
            }
        }
    }

    /// The machine-readable fields of RFC 3464 section 2.3.
    pub(super) fn fields(&self) -> String {
        let Event { recipient, reply, hop, detail, .. } = self.event;
        let hop = hop.as_ref().filter(|hop| !hop.mx_host.is_empty());
        let host = hop.map(|hop| format!("Remote-MTA: dns; {}\r\n", plain(&hop.mx_host)));
        let diagnostic = match reply {
            Some(reply) => format!("Diagnostic-Code: smtp; {}\r\n", plain(&reply.to_string())),
            None if detail.is_empty() => String::new(),
            None => format!("Diagnostic-Code: x-postrider; {}\r\n", plain(detail)),
        };
        let date = date_field(self.event.occurred_at);
        format!(
            "Final-Recipient: {}\r\nAction: failed\r\nStatus: {}\r\n{}{diagnostic}Last-Attempt-{date}",
            typed(recipient),
            self.status(),
            host.unwrap_or_default(),
        )
    }

    fn status(&self) -> EnhancedCode {
        let reported = self.refusal.enhanced.filter(|code| code.0 == 5);
        match self.event.kind {
            EventKind::Expired => EXPIRED,
            EventKind::Suppressed => NOT_AUTHORIZED,
            _ => reported.unwrap_or(UNDEFINED),
        }
    }
}

/// Makes `text` fit on one line of a report: truncated, and only printable ASCII.
fn plain(text: &str) -> String {
    let is_plain = |c: &char| matches!(c, ' '..='~');
    let chars = text.chars().take(MAX_DIAGNOSTIC_CHARS);
    chars.map(|c| if is_plain(&c) { c } else { '?' }).collect()
}

/// Formats an address with its type. A non-ASCII address is escaped (RFC 6533 section 3).
fn typed(address: &Address) -> String {
    let address = address.to_string();
    if address.is_ascii() {
        return format!("rfc822; {address}");
    }
    let encoded = address.chars().map(|c| match c {
        '!'..='~' if !"+=\\".contains(c) => c.to_string(),
        c => format!("\\x{{{:X}}}", u32::from(c)),
    });
    format!("utf-8; {}", encoded.collect::<String>())
}
