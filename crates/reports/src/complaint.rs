//! Parses complaints: ARF (RFC 5965), and Hotmail's own format.

use crate::fields::{FieldGroup, groups, strip_type};
use crate::mentions::recipient_in_received;
use crate::parts::Parts;
use crate::{Complaint, Kind, address};

/// The field in which Hotmail names the recipient, in the returned headers.
const HOTMAIL: &str = "x-hmxmroriginalrecipient";

/// Reads a feedback report.
pub(crate) fn read(parts: &Parts) -> Option<Kind> {
    let is_hotmail = parts.original.get(HOTMAIL).is_some();
    if !parts.is_feedback && !is_hotmail {
        return None;
    }
    let groups = groups(&parts.fields);
    let field = |name: &str| {
        groups.iter().find_map(|group: &FieldGroup| group.get(name)).map(str::to_owned)
    };
    let feedback_type = field("feedback-type").unwrap_or_else(|| "abuse".into()).to_lowercase();
    let named = [
        field("original-rcpt-to"),
        field("removal-recipient"),
        parts.original.get(HOTMAIL),
        parts.original.get("to"),
    ];
    let named = named.iter().flatten().map(|value| strip_type(value));
    let recipient = named.filter_map(address::first).map(str::to_owned).next();
    let recipient = recipient.or_else(|| recipient_in_received(&parts.original));
    Some(Kind::Complaint(Complaint {
        feedback_type,
        recipient: recipient.filter(|address| !is_redacted(address)),
    }))
}

/// Providers replace the complainer's address with "redacted" or a repeated letter (RFC 6590).
fn is_redacted(address: &str) -> bool {
    let local = address.split('@').next().unwrap_or_default().to_lowercase();
    let first = local.chars().next();
    let is_row = local.len() >= 3 && local.chars().all(|c| Some(c) == first);
    local.contains("redact") || is_row
}
