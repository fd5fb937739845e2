//! The message as a whole.

use api::v1::Attachment;

use super::*;

#[test]
fn parts_become_a_message_that_a_reader_understands() {
    let mut parts = parts();
    parts.html = "<p>hello</p>".into();
    parts.reply_to = vec!["help@example.com".into()];
    parts.headers = vec![HeaderField { name: "X-Order".into(), value: "42".into() }];
    parts.attachments = vec![Attachment {
        filename: "a.pdf".into(),
        content_type: "application/pdf".into(),
        content: vec![0, 255, 10].into(),
        content_id: String::new(),
    }];
    let made = composed(&parts).unwrap();
    let message = mail_parser::MessageParser::new().parse(made.as_bytes()).unwrap();
    assert_eq!(message.subject(), Some("Grüße"));
    assert_eq!(message.from().unwrap().first().unwrap().name(), Some("Änn"));
    assert_eq!(message.body_text(0).unwrap().trim_end(), "hello");
    assert_eq!(message.body_html(0).unwrap(), "<p>hello</p>");
    assert_eq!(message.attachment(0).unwrap().contents(), [0, 255, 10]);
    assert_eq!(message.header_raw("X-Order").map(str::trim), Some("42"));
    assert!(!made.replace("\r\n", "").contains(['\r', '\n']), "bare CR or LF");
}

#[test]
fn replies_can_go_to_several_addresses() {
    let entries = ["Lee, Ann <a@x.example>, \"b@x, c\" <b@x.example>,", "", "c@x.example (C, D)"];
    let made = composed(&MessageParts { reply_to: entries.map(String::from).into(), ..parts() });
    let expected = r#""Lee, Ann" <a@x.example>, "b@x, c" <b@x.example>, "C, D" <c@x.example>"#;
    assert_eq!(fields(&made.unwrap(), "Reply-To"), [expected]);
    let wrong = MessageParts { reply_to: vec!["a@x.example, bob".into()], ..parts() };
    assert!(composed(&wrong).unwrap_err().contains("parts.reply_to[0]: \"bob\""));
}

#[test]
fn the_senders_message_id_replaces_ours() {
    let ids =
        |id| composed(&with_fields(&[("message-id", id)])).map(|it| fields(&it, "Message-ID"));
    assert_eq!(ids(" <1@shop.example>").unwrap(), ["<1@shop.example>"]);
    assert_eq!(ids("1@shop.example").unwrap(), ["<1@shop.example>"]);
    assert_eq!(ids("").unwrap(), ["<07070707-0707-0707-0707-070707070707@example.com>"]);
    for wrong in ["<1@a>\r\nBcc: b@x.example", "<1@a> <2@a>", "<ü@a>", "<@a>"] {
        assert!(ids(wrong).unwrap_err().contains("is not a Message-ID"), "{wrong}");
    }
}

#[test]
fn a_file_needs_neither_a_type_nor_a_text() {
    for (filename, expected) in [
        ("Scan.PDF", "application/pdf"),
        ("a.csv", "text/csv; charset=utf-8"),
        ("a.eml", "application/octet-stream"),
        ("a", "application/octet-stream"),
    ] {
        let filename = filename.into();
        let content = "ü".into();
        let attachments = vec![Attachment { filename, content, ..Attachment::default() }];
        let made = composed(&MessageParts { text: String::new(), attachments, ..parts() }).unwrap();
        assert!(made.contains(&format!("Content-Type: {expected}\r\n")), "{made}");
        let message = mail_parser::MessageParser::new().parse(made.as_bytes()).unwrap();
        assert_eq!(message.attachment(0).unwrap().contents(), "ü".as_bytes());
    }
}

/// Guards against quadratic time, which would take a minute here and hours for the largest message.
#[test]
fn composing_takes_linear_time() {
    let mut parts = parts();
    parts.text = "a line\n".repeat(1 << 18);
    parts.html = parts.text.clone();
    let addresses = (0..5000).map(|number| format!("customer{number}@example.com"));
    parts.to = addresses.collect();
    parts.cc = parts.to.clone();
    parts.reply_to = vec![format!("{} <ann@example.com>", "=?a?q?x ".repeat(4000))];
    let begun = tokio::time::Instant::now();
    let made = composed(&parts).unwrap();
    let took = begun.elapsed();
    let message = mail_parser::MessageParser::new().parse(made.as_bytes()).unwrap();
    assert_eq!(message.to().unwrap().iter().count(), parts.to.len());
    assert_eq!(message.cc().unwrap().iter().count(), parts.cc.len());
    assert!(took < std::time::Duration::from_secs(10), "{took:?}");
}

#[test]
fn composed_messages_are_canonical() {
    let mut parts = parts();
    parts.text = "one\rtwo\nthree\r\nfour".into();
    parts.attachments = vec![Attachment {
        filename: "unix.csv".into(),
        content_type: "text/csv".into(),
        content: "a,b\n1,2\n".into(),
        content_id: String::new(),
    }];
    let made = composed(&parts).unwrap();
    assert!(!made.replace("\r\n", "").contains(['\r', '\n']), "bare CR or LF: {made:?}");
    let message = mail_parser::MessageParser::new().parse(made.as_bytes()).unwrap();
    assert_eq!(message.attachment(0).unwrap().contents(), b"a,b\n1,2\n");
    parts.subject = "x".repeat(3000);
    let problem = composed(&parts).unwrap_err();
    assert!(problem.contains("without a space, more than 900"), "{problem}");
    parts.subject = "s".into();
    parts.html = "a\0b".into();
    assert!(composed(&parts).unwrap_err().contains("parts.html: contains a NUL"));
}

#[test]
fn every_wrong_field_is_named_at_once() {
    let mut parts = parts();
    parts.from = "ann".into();
    parts.subject = "hi\r\nBcc: evil@example.com".into();
    parts.text = "\0".into();
    parts.headers = vec![
        HeaderField { name: "Return-Path".into(), value: "x".into() },
        HeaderField { name: "X-A".into(), value: "x\ny".into() },
        HeaderField { name: "X B".into(), value: "x".into() },
    ];
    let problem = composed(&parts).unwrap_err();
    let fields = [
        "parts.from",
        "parts.subject",
        "parts.text",
        "headers[0].name",
        "headers[1].value",
        "headers[2].name",
    ];
    for field in fields {
        assert!(problem.contains(field), "{field} is missing in: {problem}");
    }
}
