//! Parses delivery status notifications (RFC 3464), including common deviations.

use model::EnhancedCode;

use crate::diagnostic_text::texts_about;
use crate::fields::{FieldGroup, groups, strip_type};
use crate::parts::Parts;
use crate::recipient::{MAX_RECIPIENTS, status};
use crate::{Action, Kind, Recipient, UnreadReason, address};

/// Reads a report that has machine-readable fields.
pub(crate) fn read(parts: &Parts) -> Option<Kind> {
    if parts.fields.is_empty() || parts.is_feedback {
        return None;
    }
    let groups = groups(&parts.fields);
    let mut recipients: Vec<Recipient> = Vec::new();
    let found = groups.iter().filter_map(|group| recipient(group, parts));
    for found in found.take(MAX_RECIPIENTS) {
        // An alias can lead to one address twice.
        if !recipients.iter().any(|known| address::same(&known.address, &found.address)) {
            recipients.push(found);
        }
    }
    Some(if recipients.is_empty() {
        crate::free_form::read(parts).unwrap_or(Kind::Unread(UnreadReason::NoRecipient))
    } else {
        Kind::Delivery(recipients)
    })
}

fn recipient(group: &FieldGroup, parts: &Parts) -> Option<Recipient> {
    let address = address_of(group, parts)?;
    let reported = group.get("status");
    let code =
        reported.and_then(|status| status.split_whitespace().next()?.parse::<EnhancedCode>().ok());
    let action = group.get("action").and_then(Action::parse);
    let action = action.unwrap_or(match code {
        Some(EnhancedCode(2, ..)) => Action::Delivered,
        Some(EnhancedCode(4, ..)) => Action::Delayed,
        _ => Action::Failed,
    });
    let mut said = Vec::new();
    let diagnostic = group.get("diagnostic-code").and_then(diagnostic);
    said.extend(diagnostic.as_deref().and_then(|first| complete_reply(first, &parts.text)));
    said.extend(diagnostic);
    let comment = reported.and_then(|status| status.split_once('('));
    said.extend(comment.map(|(_, comment)| comment.trim_end_matches(')').to_owned()));
    let status = status(&said, code, Some(action));
    said.extend(texts_about(&address, &parts.text));
    said.extend(group.get("diagnostic-code").and_then(exit_code));
    Some(Recipient {
        action,
        status,
        remote_host: group.get("remote-mta").map(host),
        said,
        address,
    })
}

/// The final recipient: the one that the reporting server knows. It may be a program, or hidden.
fn address_of(group: &FieldGroup, parts: &Parts) -> Option<String> {
    let names = ["final-recipient", "original-recipient", "x-actual-recipient"];
    let mut values = names.into_iter().filter_map(|name| group.get(name)).peekable();
    values.peek()?;
    let is_plain = |value: &&str| !value.contains(['|', '/']) || !value.contains(' ');
    let plain: Vec<_> =
        values.map(strip_type).filter(is_plain).filter_map(address::first).collect();
    let outside = plain.iter().find(|address| !address::is_internal(address));
    let plain = outside.or(plain.first()).copied();
    let failed = || parts.headers.get("x-failed-recipients");
    let address = plain
        .map(str::to_owned)
        .or_else(|| failed().as_deref().and_then(address::first).map(str::to_owned));
    let last = group.get("final-recipient").map(strip_type);
    address.or_else(|| {
        last.and_then(|last| address::first(last).or_else(|| local(last))).map(str::to_owned)
    })
}

/// A name without a domain, as gateways report it.
fn local(value: &str) -> Option<&str> {
    let is_name = !value.is_empty() && !value.contains([' ', '/', '|']);
    is_name.then_some(value)
}

/// The words of a diagnostic code.
fn diagnostic(value: &str) -> Option<String> {
    let words = strip_type(value);
    let has_words = words.contains(|c: char| c.is_alphabetic());
    has_words.then(|| words.to_owned())
}

/// Completes a reply from the transcript in `text`. Sendmail reports only its `first` line.
fn complete_reply(first: &str, text: &str) -> Option<String> {
    let code = first.get(..3).filter(|_| first[3..].starts_with('-'))?;
    let start = text.find(&format!("<<< {first}"))?;
    let lines = text[start..].lines().map_while(|line| line.strip_prefix("<<< "));
    let reply: Vec<_> = lines.take_while(|line| line.starts_with(code)).collect();
    Some(reply.join(" "))
}

/// Parses the exit code of a local program, as in Sendmail's "X-Unix; 71". Any text is more
/// informative.
fn exit_code(value: &str) -> Option<String> {
    let is_exit_code = value.to_ascii_lowercase().starts_with("x-unix");
    is_exit_code.then(|| format!("local mailer: {}", strip_type(value)))
}

/// "dns; mx.example.com (192.0.2.1)" names a host.
fn host(value: &str) -> String {
    let name = strip_type(value).split([' ', '(']).next().unwrap_or_default();
    name.trim_end_matches('.').to_ascii_lowercase()
}
