//! Finds the recipients that a text names.

use crate::parts::Parts;
use crate::recipient::{MAX_RECIPIENTS, reply_in};
use crate::{Headers, address};

/// How clearly a text marks an address as a recipient, clearest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MentionRank {
    /// It begins a line, or follows "RCPT TO:" or the like.
    Listed,
    /// It follows "to" or "recipient" within a sentence.
    Addressed,
    /// It is mentioned.
    Mentioned,
}

/// The recipients that a report names.
pub(crate) fn named(parts: &Parts) -> Vec<String> {
    if let Some(failed) = parts.headers.get("x-failed-recipients") {
        let failed = address::in_line(&failed).take(MAX_RECIPIENTS);
        let failed: Vec<_> = failed.map(|found| found.address.to_owned()).collect();
        if !failed.is_empty() {
            return failed;
        }
    }
    let mentions = mentions(parts);
    let Some(first) = mentions.iter().min_by_key(|mention| mention.key) else {
        return original_recipients(&parts.original);
    };
    let recipients = mentions.iter().filter(|mention| mention.is_also_recipient(first));
    recipients.map(|found| found.address.to_owned()).collect()
}

/// The first of the clearest mentions of an address.
struct Mention<'a> {
    key: MentionSortKey,
    address: &'a str,
    line: &'a str,
    /// The words before it in its line.
    before: &'a str,
}

/// The sort key of a mention, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MentionSortKey {
    rank: MentionRank,
    is_internal: bool,
    is_own: bool,
}

impl Mention<'_> {
    /// Whether this is also a recipient, given that `first` is. Later sentences may name contacts
    /// instead.
    fn is_also_recipient(&self, first: &Self) -> bool {
        let is_alike = std::ptr::eq(self.line, first.line) || self.before == first.before;
        self.key == first.key && (self.key.rank == MentionRank::Listed || is_alike)
    }
}

/// The addresses in a text that may be recipients.
fn mentions(parts: &Parts) -> Vec<Mention<'_>> {
    let mut mentions = Vec::new();
    let own = own_addresses(&parts.headers);
    let mut previous = "";
    for line in parts.text.lines().filter(|line| !line.trim().is_empty()) {
        for found in address::in_line(line).take(MAX_RECIPIENTS) {
            // "ann@example.com <bob@example.com>" is Bob's address, whatever the display name.
            let is_name = line[found.at.end..].starts_with(" <");
            let rank = rank_in(line, found.at.start, previous);
            let Some(rank) = rank.filter(|_| !is_name) else {
                continue;
            };
            let key = MentionSortKey {
                rank,
                is_internal: address::is_internal(found.address),
                is_own: own.iter().any(|own| address::same(own, found.address)),
            };
            let new =
                Mention { key, address: found.address, line, before: &line[..found.at.start] };
            add(&mut mentions, new);
        }
        previous = line;
    }
    mentions
}

/// Keeps the clearest mention of each address.
///
/// The report's own sender and addressee count as recipients only if they are listed as such.
fn add<'a>(mentions: &mut Vec<Mention<'a>>, new: Mention<'a>) {
    if new.key.rank != MentionRank::Listed && (new.key.is_own || is_contact(new.address)) {
        return;
    }
    let is_same = |known: &Mention<'_>| address::same(known.address, new.address);
    match mentions.iter().position(is_same) {
        Some(at) if new.key < mentions[at].key => mentions[at] = new,
        Some(_) => {}
        None if mentions.len() < MAX_RECIPIENTS => mentions.push(new),
        None => {}
    }
}

/// Ranks the address at `at` by its line and the previous one. `None` if it is not a recipient.
fn rank_in(line: &str, at: usize, previous: &str) -> Option<MentionRank> {
    let before = trim(&line[..at]).to_lowercase();
    let starts_with = |fields: &[&str]| {
        let line = line.trim_start().to_lowercase();
        fields.iter().any(|field| line.starts_with(field))
    };
    let above = previous.trim_end().trim_end_matches(':').to_lowercase();
    let names_sender = |said: &str| said.ends_with("sent by") || said.ends_with("message from");
    if starts_with(&["from:", "sender:", "reply-to:", "return-path:", "mail from:", "cc:"])
        || before.contains("return address")
        || before.is_empty() && names_sender(&above)
    {
        return None;
    }
    // The alias's target may be on the line above.
    if is_alias(&line[..at]) {
        let is_known = listed(previous).is_some_and(|found| !address::is_internal(found.address));
        return (!is_known).then_some(MentionRank::Listed);
    }
    rank(&line[..at])
}

/// Whether the preceding words mark an address as the original one, before an alias or a program
/// redirected it.
pub(crate) fn is_alias(before: &str) -> bool {
    let before = trim(before).to_lowercase();
    let before = before.trim_end_matches(':');
    ["generated from", "generated by", "original address"].iter().any(|said| before.ends_with(said))
}

/// Trims the punctuation around addresses.
fn trim(before: &str) -> &str {
    before.trim_matches(|c: char| c.is_whitespace() || "<>\"'(*-[=".contains(c))
}

/// Ranks an address by the preceding words. `None` if they show that it is not a recipient.
fn rank(before: &str) -> Option<MentionRank> {
    let before = trim(before);
    let is_label = before.ends_with(':');
    let before = before.trim_end_matches([':', ' ']).to_lowercase();
    if before.is_empty() || before.len() <= 10 && reply_in(&before).is_some() {
        return Some(MentionRank::Listed);
    }
    let follows = |words: &[&str]| {
        let ends = |word: &&str| {
            let rest = before.strip_suffix(*word);
            rest.is_some_and(|rest| !rest.ends_with(|c: char| c.is_alphanumeric()))
        };
        words.iter().any(ends)
    };
    if follows(&[
        "from",
        "sender",
        "reply-to",
        "message-id",
        "identifier",
        "contact",
        "by",
        "cc",
        "please send mail to",
        "write to",
        "id",
    ]) {
        return None;
    }
    if is_label
        && before != "to"
        && follows(&["to", "recipient", "recipients", "address", "user", "mailbox", "for"])
    {
        return Some(MentionRank::Listed);
    }
    if !is_label && follows(&["to", "recipient", "address", "user", "mailbox", "for"]) {
        return Some(MentionRank::Addressed);
    }
    Some(MentionRank::Mentioned)
}

/// The report's own sender and addressees.
fn own_addresses(headers: &Headers) -> Vec<String> {
    let names = ["to", "from", "return-path", "reply-to"];
    let values = names.into_iter().filter_map(|name| headers.get(name));
    values
        .flat_map(|value| {
            address::in_line(&value).map(|found| found.address.to_owned()).collect::<Vec<_>>()
        })
        .collect()
}

/// Whether this is a contact address that reports refer people to.
fn is_contact(address: &str) -> bool {
    let local = address.split('@').next().unwrap_or_default();
    let contacts = ["postmaster", "abuse", "mailer-daemon", "support", "helpdesk"];
    contacts.iter().any(|contact| local.eq_ignore_ascii_case(contact))
}

/// The addressee of the original message, if there is exactly one.
fn original_recipients(original: &Headers) -> Vec<String> {
    let to = original.get("to").unwrap_or_default();
    let mut to = address::in_line(&to).map(|found| found.address.to_owned());
    match (to.next(), to.next()) {
        (Some(to), None) => vec![to],
        _ => recipient_in_received(original).into_iter().collect(),
    }
}

/// The recipient in the original's Received field (RFC 5321 section 4.4).
pub(crate) fn recipient_in_received(original: &Headers) -> Option<String> {
    original.all("received").find_map(|received| {
        let (_, recipient) = received.split_once(" for <")?;
        address::first(recipient).map(str::to_owned)
    })
}

/// The recipient that `line` lists.
pub(crate) fn listed(line: &str) -> Option<address::AddressMatch<'_>> {
    let found = address::in_line(line).next()?;
    (rank(&line[..found.at.start]) == Some(MentionRank::Listed)).then_some(found)
}
