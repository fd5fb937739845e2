use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// What a message is made of, and what breaks it.
const TOKENS: &[&str] = &[
    "From: a@example.com",
    "From: ",
    "<b@example.com>",
    "Bcc: x@y.example",
    "Message-ID: <1@x>",
    "Date: ",
    "Subject: s",
    "\r\n",
    "\r\n\r\n",
    "\n",
    "\r",
    "\0",
    " ",
    "\t",
    ":",
    "ü",
    ",",
    "\"",
    "(",
    ".",
    "=?utf-8?q?=0D=0A?=",
    "Resent-Bcc:",
    "hello",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn canonical_messages_stay_as_they_are(tokens in vec(select(TOKENS), 0..24)) {
        fuzz(tokens.concat().as_bytes());
        fuzz(format!("From: a@example.com\r\n{}", tokens.concat()).as_bytes());
    }
}

fn canonical(raw: &str) -> Result<String, String> {
    let now = Timestamp::from_second(1_700_000_000).unwrap();
    let id = MessageId::from_bytes([7; 16]);
    canonicalise(raw.as_bytes(), id, Dated::Now(now))
        .map(|message| String::from_utf8(message.bytes).unwrap())
}

#[test]
fn a_complete_message_is_left_as_it_is() {
    let raw = "From: a@example.com\r\nDate: Tue, 14 Nov 2023 22:13:20 +0000\r\nMessage-ID: <1@x>\r\n\r\n.hi\r\n";
    assert_eq!(canonical(raw).unwrap(), raw);
}

#[test]
fn missing_fields_are_added() {
    let expected = "Message-ID: <07070707-0707-0707-0707-070707070707@example.com>\r\n\
                    Date: Tue, 14 Nov 2023 22:13:20 +0000\r\nFrom: a@example.com\r\n\r\nhi\r\n";
    assert_eq!(canonical("From: a@example.com\n\nhi").unwrap(), expected);
}

#[test]
fn a_planned_message_is_dated_with_its_time_unless_it_is_signed() {
    let planned = |header: &str| {
        let at = Timestamp::from_second(1_700_000_000).unwrap();
        let (raw, id) = (
            format!("From: a@example.com\r\n{header}\r\nhi\r\n"),
            [7; 16],
        );
        let made = canonicalise(
            raw.as_bytes(),
            MessageId::from_bytes(id),
            Dated::Planned(at),
        );
        String::from_utf8(made.unwrap().bytes).unwrap()
    };
    let (written, sent) = (
        "Date: Fri, 10 Nov 2023 09:00:00 +0100\r\n",
        "Date: Tue, 14 Nov 2023 22:13:20 +0000\r\n",
    );
    let made = planned(written);
    assert!(made.contains(sent) && !made.contains(written), "{made}");
    let signed = planned(&format!("DKIM-Signature: v=1\r\n{written}"));
    assert!(
        signed.contains(written) && !signed.contains(sent),
        "{signed}"
    );
    let later = "Date: Fri, 17 Nov 2023 09:00:00 +0100\r\n";
    assert!(planned(later).contains(later));
}

#[test]
fn every_kind_of_line_end_becomes_crlf() {
    let raw = "From: a@example.com\nSubject: x\rTo: b@x.org\r\n\n.\r.\n\r\r\n.";
    let made = canonical(raw).unwrap();
    let expected = "From: a@example.com\r\nSubject: x\r\nTo: b@x.org\r\n\r\n.\r\n.\r\n\r\n.\r\n";
    assert!(made.ends_with(expected), "{made:?}");
}

#[test]
fn an_extra_cr_does_not_end_the_header_section() {
    let raw = "From: a@example.com\r\r\nBcc: secret@x.org\r\r\nSubject: s\r\r\n\r\r\nb\r\r\n";
    let made = canonical(raw).unwrap();
    assert!(
        made.ends_with("From: a@example.com\r\nSubject: s\r\n\r\nb\r\n"),
        "{made:?}"
    );
}

#[test]
fn bcc_is_removed() {
    let made = canonical(
        "From: a@example.com\r\nBcc: secret@x.org,\r\n other@x.org\r\nSubject: s\r\n\r\nb\r\n",
    );
    let made = made.unwrap();
    assert!(
        !made.contains("secret")
            && !made.contains("other")
            && made.ends_with("Subject: s\r\n\r\nb\r\n")
    );
}

#[test]
fn trace_fields_of_a_mailbox_are_removed() {
    let added = "Return-Path: <old@shop.example>\nEnvelope-To: x@y.example\nDelivery-Date: now\n";
    let made = canonical(&format!("{added}From: a@example.com\n\nhi\n")).unwrap();
    let made = made.split_once("From: ").unwrap().0;
    assert_eq!(made.lines().count(), 2, "only what was missing: {made}");
}

#[test]
fn an_empty_or_broken_field_counts_as_missing() {
    let from = "From: a@example.com\r\n";
    let complete = "Message-ID: <1@x>\r\nDate: Tue, 14 Nov 2023 22:13:20 +0000\r\n";
    for id in [
        "",
        " <>",
        " < >",
        " 1@x",
        " <1@x",
        " (none)",
        "\r\n <a b>",
        " <@>",
        " <@x>",
    ] {
        let made = canonical(&format!("Message-ID:{id}\r\n{from}\r\nhi")).unwrap();
        let expected = "Message-ID: <07070707-0707-0707-0707-070707070707@example.com>\r\n";
        assert!(made.starts_with(expected), "{made}");
        assert_eq!(made.matches("Message-ID").count(), 1, "{made}");
        // So it is no second one, either.
        canonical(&format!("Message-ID:{id}\r\n{complete}{from}\r\nhi")).unwrap();
    }
    for date in [
        "",
        " ",
        " yesterday",
        " 2023-11-14",
        " Tue, 41 Nov 2023 22:13:20 +0000",
    ] {
        let made = canonical(&format!("Date:{date}\r\n{from}\r\nhi")).unwrap();
        assert!(
            made.contains("Date: Tue, 14 Nov 2023 22:13:20 +0000\r\n"),
            "{made}"
        );
        assert_eq!(made.matches("Date").count(), 1, "{made}");
    }
    let empty = "To:\r\nCc: <>\r\nReply-To: ,\r\nSender: \"\" <>\r\nReferences:\r\n\t\r\n";
    let made = canonical(&format!("{complete}{empty}Subject:\r\n{from}\r\nhi\r\n"));
    assert_eq!(
        made.unwrap(),
        format!("{complete}Subject:\r\n{from}\r\nhi\r\n")
    );
    for kept in ["<1@x> (of a calendar)", "<abc>", "\r\n <1@x>"] {
        let raw = format!("Message-ID: {kept}\r\n{from}\r\nhi");
        assert!(canonical(&raw).unwrap().contains(kept));
    }
}

#[test]
fn mbox_lines_before_a_message_are_skipped() {
    let message = "From: a@example.com\r\n\r\nhi\r\n";
    for before in ["\u{feff}", "From a@example.com Tue Nov 14 22:13:20 2023\n"] {
        assert_eq!(canonical(&format!("{before}{message}")), canonical(message));
    }
    let utf16: Vec<u8> = "\u{feff}From"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let refused = canonicalise(
        &utf16,
        MessageId::from_bytes([7; 16]),
        Dated::Now(Timestamp::UNIX_EPOCH),
    );
    assert!(refused.unwrap_err().contains("save it as UTF-8"));
}

#[test]
fn the_senders_address_is_read_in_every_form() {
    for (from, address) in [
        ("\"front desk\"@shop.example", "\"front desk\"@shop.example"),
        ("=?utf-8?q?=C3=84nne?=\r\n <a@x.example>", "a@x.example"),
        ("\"b@x.example\" <a@x.example> (Ann)", "a@x.example"),
        ("Lee, Ann <a@ab--cd.example>", "a@ab--cd.example"),
    ] {
        let raw = format!("From: {from}\r\n\r\nhi");
        let id = MessageId::from_bytes([7; 16]);
        let made = canonicalise(raw.as_bytes(), id, Dated::Now(Timestamp::UNIX_EPOCH)).unwrap();
        assert_eq!(made.from.to_string(), address);
        assert!(String::from_utf8(made.bytes).unwrap().contains(from));
    }
}

#[test]
fn an_odd_value_hides_no_field_behind_it() {
    for odd in [
        "Date: 14 Nov 2023 22:13:20 +00x",
        "Date:-?q",
        "Subject: =?utf-8?q?",
        "To: \"a",
    ] {
        let rest = "From: a@example.com\r\nBcc: secret@x.org\r\n\r\nb\r\n";
        let made = canonical(&format!("{odd}\r\n{rest}")).unwrap();
        assert!(!made.contains("secret"), "{made}");
        let twice = format!("{odd}\r\nSubject: 1\r\nSubject: 2\r\n{rest}");
        assert!(canonical(&twice).unwrap_err().contains("Subject fields"));
    }
}

#[test]
fn fields_end_with_the_header() {
    let problem = canonical("Date:-?q\r\n\r\nFrom: a@example.com\r\n").unwrap_err();
    assert!(problem.contains("no From field"), "{problem}");
}

#[test]
fn malformed_messages_are_refused_with_the_reason() {
    let long = format!("From: a@example.com\n\n{}", "x".repeat(999));
    let unfolded = format!("References: {}\n\nb", "x".repeat(999));
    // Read, it would take hours.
    let slow = format!("From:{} <a@example.com>\n\nb", " =?a?q?x\n".repeat(1 << 20));
    let bad = [
        ("", "no header section"),
        ("hello", "not a header field"),
        (" folded: x", "not a header field"),
        ("Subject: s\n\nb", "no From field"),
        (
            "From: a@example.com, b@example.com\n\nb",
            "holds 2 addresses",
        ),
        ("From: a@b\n\nb", "one label only"),
        (
            "From: a@example.com\nFrom: b@example.com\n\nb",
            "has 2 From fields",
        ),
        ("From: a@example.com\n\n\0", "NUL"),
        (
            &long,
            "999 octets, more than the 998 of RFC 5322; encode the part",
        ),
        (&unfolded, "more than the 998 of RFC 5322; fold the field"),
        (&slow, "a header section of"),
        ("\nFrom: a@example.com\n\nb", "an empty line before it"),
        ("From: \"a b@example.com", "a quote that does not close"),
        ("From: Ann <>\n\nb", "holds 0 addresses"),
    ];
    for (raw, why) in bad {
        let problem = canonical(raw).unwrap_err();
        assert!(
            why.split('|').any(|why| problem.contains(why)),
            "{raw:?}: {problem}"
        );
    }
}
