//! Reads the ledger of a receiver, as the simulator writes it: one JSON line for every decision about a recipient.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use anyhow::Context as _;
use jiff::Timestamp;
use serde::Deserialize;

/// The fields of a line that `verify` needs.
#[derive(Deserialize)]
pub(super) struct Entry {
    pub(super) time: Timestamp,
    pub(super) recipient: String,
    /// The Message-ID header field, without brackets.
    pub(super) message_id: Option<String>,
    outcome: String,
}

/// Gives each accepted message in `file` to `take`. Skips an incomplete last line, which a kill may leave.
pub(super) fn each_accepted(
    file: &Path,
    mut take: impl FnMut(Entry) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let unreadable = || format!("read the ledger {}", file.display());
    let mut lines = BufReader::new(File::open(file).with_context(unreadable)?);
    for number in 1_u64.. {
        let mut line = String::new();
        lines.read_line(&mut line).with_context(unreadable)?;
        if !line.ends_with('\n') {
            break;
        }
        let entry: Entry = serde_json::from_str(&line).with_context(|| {
            format!("line {number} of {} is not a ledger entry", file.display())
        })?;
        if entry.outcome == "accepted" {
            take(entry)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lines_about_accepted_mail_count() {
        let line = |recipient: &str, outcome: &str| {
            let time = "2026-01-01T00:00:00Z";
            serde_json::json!({ "time": time, "recipient": recipient, "outcome": outcome })
        };
        let lines = [line("ann", "accepted"), line("bob", "deferred"), line("eve", "accepted")];
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, lines.map(|line| line.to_string()).join("\n")).unwrap();
        let mut accepted = Vec::new();
        let take = |entry: Entry| {
            accepted.push(entry.recipient);
            Ok(())
        };
        each_accepted(file.path(), take).unwrap();
        assert_eq!(accepted, ["ann"]);
    }
}
