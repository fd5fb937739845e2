//! Names in any language, and their addresses.

use api::v1::Attachment;
use mail_parser::MimeHeaders as _;

use super::*;

#[test]
fn one_name_and_address_are_read_as_people_write_them() {
    let mut parts = parts();
    parts.to = vec!["Lee, Ann (Acme: Sales) <ann@example.com>".into(), "bob@example.com".into()];
    let made = composed(&parts).unwrap();
    let message = mail_parser::MessageParser::new().parse(made.as_bytes()).unwrap();
    let to: Vec<_> = message.to().unwrap().iter().collect();
    let [ann, bob] = &*to else {
        panic!("{to:?}");
    };
    assert_eq!(ann.name(), Some("Lee, Ann (Acme: Sales)"));
    assert_eq!(ann.address(), Some("ann@example.com"));
    assert_eq!(bob.address(), Some("bob@example.com"));
    for several in ["a@example.com, Bob <b@example.com>", "a <a@x.example>, b <b@x.example>"] {
        parts.to = vec![several.into()];
        let problem = composed(&parts).unwrap_err();
        assert!(problem.contains("parts.to[0]"), "{problem}");
    }
}

#[test]
fn an_encoded_name_is_readable_in_every_field() {
    for name in [
        "Änne Söhne",
        "\"Änne Söhne\"",
        "=?utf-8?b?w4RubmUgU8O2aG5l?=",
        "=?UTF-8?Q?=C3=84nne_S=C3=B6hne?=",
        "\"=?iso-8859-1?q?=C4nne?= =?iso-8859-1?q?_S=F6hne?=\"",
    ] {
        let address = format!("{name} <ann@example.com>");
        let mut parts = with_fields(&[("X-Seller", name), ("List-ID", &format!("{name} <a.b>"))]);
        parts.from = address.clone();
        parts.to = vec![address.clone()];
        parts.cc = vec![address.clone()];
        parts.reply_to = vec![address];
        parts.subject = name.trim_matches('"').into();
        parts.attachments = vec![Attachment {
            filename: format!("{}.txt", name.trim_matches('"')),
            ..Attachment::default()
        }];
        let made = composed(&parts).unwrap();
        let message = mail_parser::MessageParser::new().parse(made.as_bytes());
        let message = message.unwrap();
        let addresses = [message.from(), message.to(), message.cc(), message.reply_to()];
        for field in addresses {
            let read = field.and_then(|field| field.first()).unwrap();
            assert_eq!(read.name(), Some("Änne Söhne"), "{made}");
            assert_eq!(read.address(), Some("ann@example.com"));
        }
        assert_eq!(message.subject(), Some("Änne Söhne"));
        let file = message.attachment(0).and_then(|file| file.attachment_name());
        assert_eq!(file, Some("Änne Söhne.txt"), "{made}");
        assert!(!fields(&made, "List-ID")[0].contains("?==?"), "{made}");
        assert!(fields(&made, "List-ID")[0].ends_with("?= <a.b>"), "{made}");
    }
}

#[test]
fn no_encoded_word_begins_another_field() {
    let attack = "=?utf-8?q?Ann=0D=0ABcc:_eve=40x.example?=";
    let mut parts = with_fields(&[("X-A", &format!("ü {attack}"))]);
    parts.from = format!("{attack} <ann@example.com>");
    parts.attachments = vec![Attachment { filename: attack.into(), ..Attachment::default() }];
    let refused = composed(&parts).unwrap_err();
    for field in ["parts.from", "parts.headers[0].value", "parts.attachments[0].filename"] {
        assert!(refused.contains(&format!("{field}: contains a line break")), "{refused}");
    }
}

#[test]
fn header_fields_accept_every_valid_address() {
    for (from, name, address) in [
        ("\"front desk\"@shop.example", None, "\"front desk\"@shop.example"),
        ("Desk <\"a,b\"@shop.example>", Some("Desk"), "\"a,b\"@shop.example"),
        ("a@shop.example <a@shop.example>", Some("a@shop.example"), "a@shop.example"),
        ("a@shop.example (Ann)", Some("Ann"), "a@shop.example"),
        ("Ann <a@ab--cd.example>", Some("Ann"), "a@ab--cd.example"),
        ("Ann <a@Bücher.example>", Some("Ann"), "a@xn--bcher-kva.example"),
    ] {
        let made = composed(&MessageParts { from: from.into(), ..parts() }).unwrap();
        let written = &fields(&made, "From")[0];
        let read = &model::mailboxes(written)[0];
        assert_eq!(read.address, address, "{written}");
        let read_name = read.bracket.map(|at| written[..at].trim().trim_matches('"'));
        let read_name = read_name.map(|name| super::encoded_words::decoded(name).into_owned());
        assert_eq!(read_name.as_deref(), name, "{written}");
    }
}

#[test]
fn a_name_in_ascii_is_quoted_and_not_encoded() {
    for (name, written) in [
        ("Ann", "Ann"),
        ("Ann Lee", r#""Ann Lee""#),
        ("O'Brien & Sons", r#""O'Brien & Sons""#),
        ("Lee, Ann (Acme: Sales)", r#""Lee, Ann (Acme: Sales)""#),
        ("a@shop.example", r#""a@shop.example""#),
        (r#""The \"Shop\"" "#, r#""The \"Shop\"""#),
    ] {
        let made = composed(&MessageParts { from: format!("{name} <a@shop.example>"), ..parts() });
        let expected = format!("{written} <a@shop.example>");
        assert_eq!(fields(&made.unwrap(), "From"), [expected]);
    }
}
