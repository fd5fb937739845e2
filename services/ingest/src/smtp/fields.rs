//! Reads and removes the `X-Postrider-` fields, which set options that SMTP does not have.

use std::collections::HashSet;

use api::v1::{Class, SubmitRequest};
use mail_parser::DateTime;
use model::Timestamp;

use crate::content::compose::decoded;
use crate::content::raw::{HEADER_LIMIT, end_of_header, fields, is, value};
use crate::refusal::violations::{Violations, quoted};
use crate::refusal::{Reason, Refusal};

const PREFIX: &str = "X-Postrider-";
/// The maximum bytes of all such fields together.
const MAX_OPTION_BYTES: usize = 64 << 10;
/// Fields that Postrider writes itself. A forwarded message can have them, and they set no option.
const OWN_OUTPUT: [&str; 3] = [
    "X-Postrider-Token",
    "X-Postrider-Client",
    "X-Postrider-Unread",
];
/// A message with more Received fields is in a loop (RFC 5321 section 6.3).
const MAX_HOPS: usize = 100;

/// Removes these fields from `content`, and sets their options in `request`. The error names each
/// invalid field.
pub(super) fn take(content: Vec<u8>, request: &mut SubmitRequest) -> Result<Vec<u8>, Refusal> {
    let (header, body) = content.split_at(end_of_header(&content));
    if header.len() > HEADER_LIMIT {
        // The message is refused for its size later.
        return Ok(content);
    }
    let is_ours = |field: &&[u8]| {
        let begin = field.get(..PREFIX.len());
        begin.is_some_and(|begin| begin.eq_ignore_ascii_case(PREFIX.as_bytes()))
    };
    let mut violations = Violations::default();
    if fields(header).filter(|field| is(field, "Received")).count() > MAX_HOPS {
        let problem =
            format!("message: has more than {MAX_HOPS} Received fields; end the forwarding loop");
        return Err(Refusal::new(Reason::InvalidField, problem));
    }
    let (mut bytes, mut seen) = (0, HashSet::new());
    for field in fields(header).filter(is_ours) {
        bytes += field.len();
        if bytes > MAX_OPTION_BYTES {
            violations.add(
                "message",
                "has more than 64 KiB of X-Postrider- fields; shorten them",
            );
            break;
        }
        if OWN_OUTPUT.iter().any(|name| is(field, name)) {
            continue;
        }
        let name = name(field);
        if !seen.insert(name.to_ascii_lowercase()) {
            violations.add(name, "is there twice; keep one");
            continue;
        }
        read(&name, field, request, &mut violations);
    }
    if bytes == 0 {
        return Ok(content);
    }
    let others = fields(header).filter(|field| !is_ours(field));
    let mut kept = Vec::with_capacity(content.len());
    others.for_each(|field| kept.extend_from_slice(field));
    kept.extend_from_slice(body);
    violations.finish(Some(kept))
}

fn name(field: &[u8]) -> String {
    let name = field.split(|byte| *byte == b':').next();
    String::from_utf8_lossy(name.unwrap_or_default().trim_ascii_end()).into_owned()
}

fn read(name: &str, field: &[u8], request: &mut SubmitRequest, violations: &mut Violations) {
    let text = String::from_utf8_lossy(value(field)).replace("\r\n", "");
    let text = decoded(text.trim()).into_owned();
    match name[PREFIX.len()..].to_ascii_lowercase().as_str() {
        "class" => match &*text.to_ascii_lowercase() {
            "transactional" => request.class = Class::Transactional.into(),
            "bulk" => request.class = Class::Bulk.into(),
            _ => {
                let problem = format!("{} is not a class; write transactional or bulk", quoted(&text));
                violations.add(name, problem);
            }
        },
        "tags" => {
            for tag in text.split(',').map(str::trim).filter(|tag| !tag.is_empty()) {
                let Some((tag, value)) = tag.split_once('=') else {
                    let problem = format!("{} has no value; write name=value, other=value", quoted(tag));
                    violations.add(name, problem);
                    continue;
                };
                if value.split_once(';').is_some_and(|(_, rest)| rest.contains('=')) {
                    violations.add(name, "has a semicolon between tags; separate them by commas");
                }
                let (tag, value) = (tag.trim().to_owned(), value.trim().to_owned());
                if request.tags.contains_key(&tag) {
                    violations.add(name, format!("has two values for {}; keep one", quoted(&tag)));
                }
                request.tags.insert(tag, value);
            }
        }
        "campaign" => request.campaign = text,
        "pool" => request.pool = text,
        "track" => request.tracking = violations.check(name, text.parse()),
        "list" => request.list = text,
        "idempotency-key" => request.idempotency_key = text,
        "send-at" => match time(&text) {
            Some(time) => request.send_at = Some(api::timestamp_to_wire(time)),
            None => {
                let problem = format!("{} is not a time; write 2026-12-24T18:00:00Z", quoted(&text));
                violations.add(name, problem);
            }
        },
        _ => violations.add(
            name,
            "is not known; use X-Postrider-Class, -Tags, -Campaign, -List, -Pool, -Track, -Idempotency-Key and -Send-At",
        ),
    }
}

/// Parses a time in the format of RFC 3339 or RFC 5322.
fn time(text: &str) -> Option<Timestamp> {
    let dated = || {
        let date = DateTime::parse_rfc822(text).filter(DateTime::is_valid)?;
        Timestamp::from_second(date.to_timestamp()).ok()
    };
    text.parse().ok().or_else(dated)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(header: &str) -> Result<(String, SubmitRequest), String> {
        let mut request = SubmitRequest::default();
        let content = format!("{header}Subject: x\r\n\r\nX-Postrider-Class: body\r\n");
        let taken = take(content.into_bytes(), &mut request);
        let taken = taken.map_err(|refused| refused.to_string())?;
        Ok((String::from_utf8(taken).unwrap(), request))
    }

    #[test]
    fn option_fields_are_read_and_removed() {
        let (left, request) = taken(
            "From: a@example.com\r\nX-Postrider-Class: Bulk\r\nx-postrider-tags: order=4711,\r\n\tshop = north\r\n\
             X-Postrider-Campaign: =?utf-8?q?Fr=C3=BChling?=\r\nX-Postrider-Idempotency-Key: receipt/4711\r\nX-Postrider-List: news\r\n\
             X-Postrider-Send-At: Thu, 24 Dec 2026 19:00:00 +0100\r\n",
        )
        .unwrap();
        assert_eq!(
            left,
            "From: a@example.com\r\nSubject: x\r\n\r\nX-Postrider-Class: body\r\n"
        );
        assert_eq!(request.class, i32::from(Class::Bulk));
        assert_eq!(
            (&*request.tags["order"], &*request.tags["shop"]),
            ("4711", "north")
        );
        assert_eq!(request.campaign, "Frühling");
        assert_eq!(request.list, "news");
        assert_eq!(request.idempotency_key, "receipt/4711");
        let at = time("2026-12-24T18:00:00Z").unwrap();
        assert_eq!(request.send_at, Some(api::timestamp_to_wire(at)));
    }

    #[test]
    fn postriders_own_output_can_be_forwarded_but_not_for_ever() {
        let own = "X-Postrider-Token: a\r\nx-postrider-token: b\r\nX-Postrider-Unread: c\r\n";
        let (left, request) = taken(own).unwrap();
        assert!(left.starts_with("Subject: x\r\n"), "{left}");
        assert_eq!(request, SubmitRequest::default());
        let hops = |count| taken(&"Received: by x\r\n".repeat(count));
        assert!(hops(100).is_ok());
        assert!(hops(101).unwrap_err().contains("forwarding loop"));
    }

    #[test]
    fn an_invalid_option_is_refused_with_a_remedy() {
        for (field, expected) in [
            ("Class: urgent", "write transactional or bulk"),
            ("Track: yes", "write none, or any of opens"),
            ("Tags: a=1, b", "\"b\" has no value; write name=value"),
            ("Send-At: tomorrow", "write 2026-12-24T18:00:00Z"),
            ("Tag: a=1", "X-Postrider-Tag: is not known"),
            ("Tags: a=1; b=2", "separate them by commas"),
            ("Tags: a=1, a=2", "two values for \"a\""),
            (
                "Class: bulk\r\nX-Postrider-Class: transactional",
                "is there twice",
            ),
        ] {
            let refused = taken(&format!("X-Postrider-{field}\r\n")).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
