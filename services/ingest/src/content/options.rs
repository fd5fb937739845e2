//! Reads the `X-Postrider-` header fields, which set the options of a message in every protocol.
//!
//! They are never sent: `raw` and `compose` leave them out.

use std::collections::HashSet;

use access::refusal::Refusal;
use access::refusal::violations::{Violations, quoted};
use api::v1::submit_request::Content;
use api::v1::{Class, HeaderField, SubmitRequest};
use mail_parser::DateTime;
use model::Timestamp;

use super::compose::{decoded, unfolded};
use super::raw::{OPTION_PREFIX, fields, is, is_option, repaired_header, value};
use super::vendor_options;

/// The maximum bytes of all such fields together.
const MAX_OPTION_BYTES: usize = 64 << 10;
/// Fields that Postrider writes itself. A forwarded message can have them, and they set no option.
const OWN_OUTPUT: [&str; 3] = ["token", "client", "unread"];
/// A message with more Received fields is in a loop (RFC 5321 section 6.3).
const MAX_HOPS: usize = 100;

/// Sets the options that the header of the message names. The error names each invalid field.
pub(crate) fn with_options(mut request: SubmitRequest) -> Result<SubmitRequest, Refusal> {
    let mut violations = Violations::default();
    let options = match &request.content {
        Some(Content::Raw(raw)) => raw_option_fields(raw, &mut violations),
        Some(Content::Parts(parts)) => {
            let all = parts.headers.iter();
            let options = all.filter(|field| is_option(field.name.as_bytes()));
            within_limit(options.cloned(), "parts.headers", &mut violations)
        }
        None => Vec::new(),
    };
    let mut seen = HashSet::new();
    for HeaderField { name, value } in options {
        let line = unfolded(&value);
        let text = decoded(&line);
        if let Some(checked) = vendor_options::check(&name, &text) {
            violations.check(name, checked);
            continue;
        }
        let option = name.get(OPTION_PREFIX.len()..).unwrap_or_default().to_ascii_lowercase();
        if OWN_OUTPUT.contains(&&*option) {
            continue;
        }
        let read = if seen.insert(option.clone()) {
            read(&option, &text, &mut request)
        } else {
            Err("is there twice; keep one".to_owned())
        };
        violations.check(format!("{name:.64}"), read);
    }
    violations.finish(Some(request))
}

/// The option fields of a complete message.
fn raw_option_fields(raw: &[u8], violations: &mut Violations) -> Vec<HeaderField> {
    // A header section that is too large is rejected later.
    let header = repaired_header(raw).unwrap_or_default();
    let hops = fields(&header).filter(|field| is(field, "Received"));
    if hops.count() > MAX_HOPS {
        let problem = format!("has more than {MAX_HOPS} Received fields; end the forwarding loop");
        violations.add("raw", problem);
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let options = fields(&header).filter(|field| is_option(field));
    let options = options.map(|field| HeaderField {
        name: text(field.split(|byte| *byte == b':').next().unwrap_or_default()),
        value: text(value(field)),
    });
    within_limit(options, "raw", violations)
}

fn within_limit(
    options: impl Iterator<Item = HeaderField>,
    field: &str,
    violations: &mut Violations,
) -> Vec<HeaderField> {
    let mut bytes = 0;
    let fits = |option: &HeaderField| {
        bytes += option.name.len() + option.value.len();
        bytes <= MAX_OPTION_BYTES
    };
    let options = options.take_while(fits).collect();
    if bytes > MAX_OPTION_BYTES {
        let problem = "has more than 64 KiB of X-Postrider- fields, X-SMTPAPI or X-Mailgun-Recipient-Variables; shorten them";
        violations.add(field, problem);
    }
    options
}

fn read(option: &str, text: &str, request: &mut SubmitRequest) -> Result<(), String> {
    let wrong = |remedy: &str| format!("{} is not {remedy}", quoted(text));
    match option {
        "class" => match &*text.to_ascii_lowercase() {
            "transactional" => set(&mut request.class, Class::Transactional.into()),
            "bulk" => set(&mut request.class, Class::Bulk.into()),
            _ => Err(wrong("a class; write transactional or bulk")),
        },
        "tags" => read_tags(text, request),
        "campaign" => set(&mut request.campaign, text.to_owned()),
        "pool" => set(&mut request.pool, text.to_owned()),
        "track" => set(&mut request.tracking, Some(text.parse()?)),
        "list" => set(&mut request.list, text.to_owned()),
        "idempotency-key" if text.is_empty() => Ok(()),
        // This one replaces the request's, because the SDKs put a random key there.
        "idempotency-key" => {
            text.clone_into(&mut request.idempotency_key);
            Ok(())
        }
        "send-at" => {
            let time = time(text).ok_or_else(|| wrong("a time; write 2026-12-24T18:00:00Z"))?;
            set(&mut request.send_at, Some(api::timestamp_to_wire(time)))
        }
        _ => Err(
            "is not known; use X-Postrider-Class, -Tags, -Campaign, -List, -Pool, -Track, -Idempotency-Key and -Send-At"
                .to_owned(),
        ),
    }
}

/// Sets an option, unless the request has another value for it. An empty value counts as none.
fn set<T: Default + PartialEq>(option: &mut T, value: T) -> Result<(), String> {
    if *option == T::default() {
        *option = value;
    } else if value != T::default() && *option != value {
        return Err("differs from the same option in the request; give it once".to_owned());
    }
    Ok(())
}

fn read_tags(text: &str, request: &mut SubmitRequest) -> Result<(), String> {
    for tag in text.split(',').map(str::trim).filter(|tag| !tag.is_empty()) {
        let (name, value) = tag.split_once('=').unwrap_or((tag, ""));
        let name = name.trim();
        let value = value.trim();
        let after_semicolon = value.split_once(';');
        if after_semicolon.is_some_and(|(_, rest)| rest.contains('=')) {
            return Err("has a semicolon between tags; separate them by commas".to_owned());
        }
        let earlier = request.tags.insert(name.to_owned(), value.to_owned());
        if earlier.is_some_and(|earlier| earlier != value) {
            return Err(format!("has two values for {}; keep one", quoted(name)));
        }
    }
    Ok(())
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
    use api::v1::MessageParts;

    use super::*;

    fn read_from(content: Content, request: &SubmitRequest) -> Result<SubmitRequest, String> {
        let mut request = request.clone();
        request.content = Some(content);
        let mut read = with_options(request).map_err(|refused| refused.to_string())?;
        read.content = None;
        Ok(read)
    }

    fn raw(header: &str) -> Content {
        Content::Raw(format!("{header}Subject: x\n\nX-Postrider-Class: body\n").into())
    }

    /// Reads the same fields from a raw message and from parts, which must agree.
    fn options(header: &str, request: &SubmitRequest) -> Result<SubmitRequest, String> {
        let field = |field| {
            let (name, value) = str::from_utf8(field).unwrap().split_once(':').unwrap();
            let name = name.into();
            let value = value.into();
            HeaderField { name, value }
        };
        let parts = MessageParts {
            headers: fields(header.as_bytes()).map(field).collect(),
            ..MessageParts::default()
        };
        let read = read_from(raw(header), request);
        assert_eq!(read, read_from(Content::Parts(parts), request));
        read
    }

    #[test]
    fn option_fields_are_read() {
        let request = options(
            "From: a@example.com\r\nX-Postrider-Class: Bulk\r\nx-postrider-tags: order=4711,\r\n\tshop = north, welcome\r\n\
             X-Postrider-Campaign: =?utf-8?q?Fr=C3=BChling?=\r\nX-Postrider-Idempotency-Key: receipt/4711\r\nX-Postrider-List: news\n\
             X-Postrider-Send-At: Thu, 24 Dec 2026 19:00:00 +0100\r\nX-Postrider-Pool: ads\r\nX-Postrider-Track: none\r\n",
            &SubmitRequest::default(),
        );
        let expected = SubmitRequest {
            class: Class::Bulk.into(),
            tags: [("order", "4711"), ("shop", "north"), ("welcome", "")]
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            campaign: "Frühling".into(),
            idempotency_key: "receipt/4711".into(),
            list: "news".into(),
            send_at: time("2026-12-24T18:00:00Z").map(api::timestamp_to_wire),
            pool: "ads".into(),
            tracking: "none".parse().ok(),
            ..SubmitRequest::default()
        };
        assert_eq!(request, Ok(expected));
    }

    #[test]
    fn a_field_may_repeat_the_request_but_not_contradict_it() {
        let request = SubmitRequest {
            campaign: "spring".into(),
            idempotency_key: "random".into(),
            ..SubmitRequest::default()
        };
        let with = |field| options(&format!("X-Postrider-{field}\r\n"), &request);
        assert_eq!(with("Campaign: spring").unwrap(), request);
        assert!(with("Campaign: fall").unwrap_err().contains("give it once"));
        assert_eq!(with("Idempotency-Key: own").unwrap().idempotency_key, "own");
    }

    #[test]
    fn postriders_own_output_can_be_forwarded_but_not_for_ever() {
        let own = "X-Postrider-Token: a\r\nx-postrider-token: b\r\nX-Postrider-Unread: c\r\n";
        let none = SubmitRequest::default();
        assert_eq!(options(own, &none).unwrap(), none);
        let hops = |count| read_from(raw(&"Received: by x\r\n".repeat(count)), &none);
        assert!(hops(100).is_ok());
        assert!(hops(101).unwrap_err().contains("forwarding loop"));
    }

    #[test]
    fn options_of_other_vendors_are_refused_if_the_mail_depends_on_them() {
        let none = SubmitRequest::default();
        let with = |field: &str| options(&format!("{field}\r\n"), &none);
        for (field, expected) in [
            (r#"X-SMTPAPI: {"to":["a@x.example"]}"#, "RCPT TO"),
            ("x-smtpapi: {\"su\r\n b\":{\"-a-\":[1]}}", "\"sub\" is not supported"),
            (r#"X-SMTPAPI: {"section":{"a":"b"}}"#, "a finished message"),
            (r#"X-SMTPAPI: {"filters":{"templates":{"settings":{"enable":1}}}}"#, "templates"),
            (r#"X-SMTPAPI: {"send_at":1800000000}"#, "X-Postrider-Send-At"),
            (r#"X-SMTPAPI: {"asm_group_id":7}"#, "X-Postrider-List"),
            ("X-SMTPAPI: {", "X-SMTPAPI: is not valid JSON"),
            (r#"X-Mailgun-Recipient-Variables: {"a@x.example":{"a":1}}"#, "a finished message"),
        ] {
            let refused = with(field).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
        for field in [
            r#"X-SMTPAPI: {"to":[],"sub":{},"send_at":"","unique_args":{"a":1}}"#,
            r#"X-SMTPAPI: {"filters":{"templates":{"settings":{"enable":0}}}}"#,
            "X-Mailgun-Recipient-Variables: {}",
        ] {
            assert_eq!(with(field).unwrap(), none);
        }
    }

    #[test]
    fn an_invalid_option_is_refused_with_a_remedy() {
        for (field, expected) in [
            ("Class: urgent", "write transactional or bulk"),
            ("Track: yes", "write none, or any of opens"),
            ("Send-At: tomorrow", "write 2026-12-24T18:00:00Z"),
            ("Tag: a=1", "X-Postrider-Tag: is not known"),
            ("Tags: a=1; b=2", "separate them by commas"),
            ("Tags: a=1, a=2", "two values for \"a\""),
            ("Class: bulk\r\nX-Postrider-Class: transactional", "is there twice"),
        ] {
            let header = format!("X-Postrider-{field}\r\n");
            let refused = options(&header, &SubmitRequest::default()).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
