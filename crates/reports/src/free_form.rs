//! Parses bounces in free text: qmail, Exim, Exchange, Domino, Yahoo, Gmail, mobile providers and others.
//!
//! Each server and each version has its own template. The parser uses what they have in common: the sender, a phrase
//! that reports a failure, and an address before the text about it.

use crate::diagnostic_text::texts_about;
use crate::mentions::{listed, named};
use crate::parts::Parts;
use crate::recipient::{reply_in, status};
use crate::wording::{DELAYS, FAILURES, LIST_REFUSALS, SUCCESSES, TITLES, says};
use crate::{Action, Headers, Kind, Recipient, UnreadReason, address};

/// Senders that send only reports, without spaces and hyphens.
const DAEMONS: [&str; 3] = ["mailerdaemon", "maildeliver", "mdaemon"];

/// Senders that send reports and other mail.
const SERVERS: [&str; 4] = ["postmaster", "mailadmin", "mailsystem", "systemadministrator"];

/// Reads a bounce that has no machine-readable part.
pub(crate) fn read(parts: &Parts) -> Option<Kind> {
    let subject = parts.subject.to_lowercase();
    let text = format!("{subject}\n{}", parts.text.to_lowercase());
    let is_bounce = is_bounce(parts, &subject, &text);
    let list = LIST_REFUSALS.iter().find_map(|phrase| text.find(phrase));
    if !is_bounce && list.is_none() {
        return None;
    }
    let named = match list {
        Some(at) if !is_bounce => {
            address::first(&text[at..]).map(str::to_owned).into_iter().collect()
        }
        _ => named(parts),
    };
    if named.is_empty() {
        return Some(Kind::Unread(UnreadReason::NoRecipient));
    }
    let outcomes = Outcomes::parse(&text);
    let recipients = named.into_iter().map(|address| {
        let said = texts_about(&address, &parts.text);
        let action = outcomes.of(&address, &text);
        Recipient {
            action,
            status: status(&said, None, Some(action)),
            remote_host: None,
            said,
            address,
        }
    });
    Some(Kind::Delivery(recipients.collect()))
}

/// The outcomes that a text reports, with their positions. One report can list both delivered and
/// failed recipients.
struct Outcomes {
    is_delay: bool,
    /// The start of each line that reports an outcome, and whether it is a delivery. Empty if there
    /// is no delivery.
    arrivals: Vec<(usize, bool)>,
}

impl Outcomes {
    /// Reads a text in lower case, which begins with the subject.
    fn parse(text: &str) -> Self {
        let subject = text.lines().next().unwrap_or_default();
        let mut arrivals = Vec::new();
        if says(text, &SUCCESSES) {
            let mut at = 0;
            for line in text.split_inclusive('\n') {
                let has_arrived = says(line, &SUCCESSES);
                if has_arrived || says(line, &FAILURES) {
                    arrivals.push((at, has_arrived));
                }
                at += line.len();
            }
        }
        Self { is_delay: says(text, &DELAYS) || subject.contains("delay"), arrivals }
    }

    /// The outcome on the line that names `address`, or on the closest line above.
    fn of(&self, address: &str, text: &str) -> Action {
        if self.is_delay {
            return Action::Delayed;
        }
        let named = text.find(&address.to_lowercase()).unwrap_or(text.len());
        let mut above = self.arrivals.iter().rev().skip_while(|(at, _)| *at > named);
        match above.next() {
            Some((_, true)) => Action::Delivered,
            _ => Action::Failed,
        }
    }
}

/// Whether the mail is a mail server's report about a message. The weaker the evidence from the
/// sender, the stronger the text must be: parcel services write "Delivery failed" too.
fn is_bounce(parts: &Parts, subject: &str, text: &str) -> bool {
    let headers = &parts.headers;
    let tells = has_code(text) || says(text, &FAILURES) || says(text, &SUCCESSES);
    let quotes = !parts.original.is_empty();
    let lists = || parts.text.lines().any(|line| listed(line).is_some());
    is_from_daemon(headers)
        || is_from(headers, &SERVERS) && (tells || quotes)
        || has_null_path(headers) && tells
        || is_title(subject) && (has_code(text) || tells && (quotes || lists()))
}

/// Whether a self-declared automatic reply comes from a mail server rather than a person's mailbox.
pub(crate) fn is_from_server(parts: &Parts) -> bool {
    let headers = &parts.headers;
    is_from_daemon(headers)
        || is_from(headers, &SERVERS)
        || is_title(&parts.subject.to_lowercase())
        || has_null_path(headers) && has_code(&parts.text)
}

/// Whether a reply or a status code is quoted, as in "550 No" and "#5.1.1".
fn has_code(text: &str) -> bool {
    reply_in(text).is_some() || text.contains("#5.")
}

fn is_title(subject: &str) -> bool {
    let subject = subject.trim_start_matches("notice:").trim_start_matches("warning:");
    TITLES.iter().any(|title| subject.trim_start().starts_with(title))
}

/// Whether the reverse-path is null (RFC 5321 section 4.5.5). Vacation programs use it too.
fn has_null_path(headers: &Headers) -> bool {
    let is_null = |name| headers.get(name).is_some_and(|path| path.trim_end().ends_with("<>"));
    is_null("return-path") || is_null("from")
}

/// Whether the sender is a program that sends only reports.
fn is_from_daemon(headers: &Headers) -> bool {
    is_from(headers, &DAEMONS) || headers.get("x-failed-recipients").is_some()
}

fn is_from(headers: &Headers, names: &[&str]) -> bool {
    let from = headers.get("from").unwrap_or_default().to_lowercase();
    let from: String = from.chars().filter(|c| !matches!(c, ' ' | '-' | '_' | '.')).collect();
    names.iter().any(|name| from.contains(name))
}
