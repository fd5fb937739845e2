//! The header fields that the sender adds.

use api::v1::Attachment;

use super::*;

#[test]
fn custom_fields_may_repeat_and_standard_fields_may_not() {
    let tags = [("X-Tag", "receipt"), ("Keywords", "a"), ("X-Tag", "shop-7")];
    let made = composed(&with_fields(&tags)).unwrap();
    assert_eq!(fields(&made, "X-Tag"), ["receipt", "shop-7"]);
    let twice = [("List-Unsubscribe", "<a:b>"), ("list-unsubscribe", "<a:c>")];
    let refused = composed(&with_fields(&twice)).unwrap_err();
    assert!(
        refused.contains("parts.headers[1].name: list-unsubscribe is given twice"),
        "{refused}"
    );
    let nothing = with_fields(&[("References", "<>"), ("X-Tag", "")]);
    let made = composed(&nothing).unwrap();
    assert!(!made.contains("References") && made.contains("X-Tag:"), "{made}");
}

#[test]
fn links_are_percent_encoded() {
    let link =
        "<https://bücher.example/leave?name=Jörg Lee>, <mailto:leave@shop.example?subject=Größe>";
    let made = composed(&with_fields(&[("List-Unsubscribe", link)])).unwrap();
    assert_eq!(
        fields(&made, "List-Unsubscribe"),
        [
            "<https://xn--bcher-kva.example/leave?name=J%C3%B6rg%20Lee>, <mailto:leave@shop.example?subject=Gr%C3%B6%C3%9Fe>"
        ]
    );
    let plain = "<https://Shop.example?a={b}>";
    let made = composed(&with_fields(&[("List-Unsubscribe", plain)])).unwrap();
    assert_eq!(fields(&made, "List-Unsubscribe"), [plain]);
    // Mail clients ignore links without brackets.
    for (field, given, written) in [
        ("List-Unsubscribe", "https://a.example/Jörg", "<https://a.example/J%C3%B6rg>"),
        ("List-Help", " mailto:help@a.example", "<mailto:help@a.example>"),
        (
            "List-Unsubscribe",
            "mailto:leave@a.example, https://a.example/leave?list=1,2",
            "<mailto:leave@a.example>, <https://a.example/leave?list=1,2>",
        ),
        ("List-Post", "NO (closed)", "NO (closed)"),
    ] {
        let made = composed(&with_fields(&[(field, given)])).unwrap();
        assert_eq!(fields(&made, field), [written]);
    }
}

#[test]
fn known_fields_are_not_encoded() {
    for (name, value, expected) in [
        ("References", "=?utf-8?q?=3C1=40x=2Eexample=3E?=", "<1@x.example>"),
        ("List-Post", "=?utf-8?q?=3Ca=3Ab=3E?=", "<a:b>"),
        (
            "Errors-To",
            "=?utf-8?q?=C3=84?= <a@b.example>, b@b.example",
            "=?utf-8?q?=C3=84?= <a@b.example>, b@b.example",
        ),
        ("Disposition-Notification-To", "Jörg <j@b.example>", "=?utf-8?b?SsO2cmc=?= <j@b.example>"),
        ("Return-Receipt-To", "a@b.example", "a@b.example"),
    ] {
        let made = composed(&with_fields(&[(name, value)])).unwrap();
        assert_eq!(fields(&made, name), [expected]);
    }
}

#[test]
fn fields_that_must_be_ascii_are_refused() {
    for (name, value, remedy) in [
        ("List-Unsubscribe", "für immer: https://shop.example/", "in angle brackets"),
        ("List-Unsubscribe", "leave@shop.example", "<mailto:leave@"),
        ("List-Unsubscribe", "<leave@shop.example>", "<mailto:leave@"),
        ("List-Unsubscribe-Post", "ü", "remove it, or write a name"),
        ("In-Reply-To", "<ü@example.com>", "remove it, or write a name"),
        ("List-ID", "Liste <ü.example>", "remove it, or write a name"),
        ("Errors-To", "a@shop.example, Jörg <j@shop.example>", "as an encoded-word"),
    ] {
        let refused = composed(&with_fields(&[(name, value)])).unwrap_err();
        assert!(refused.contains("parts.headers[0].value"), "{refused}");
        assert!(refused.contains(remedy), "{refused}");
    }
    let mut parts = parts();
    parts.attachments = vec![Attachment {
        filename: "a.pdf".into(),
        content_type: "application/pdf; name=\"ü.pdf\"".into(),
        content_id: "ü".into(),
        ..Attachment::default()
    }];
    let refused = composed(&parts).unwrap_err();
    assert!(
        refused.contains("attachments[0].content_type")
            && refused.contains("attachments[0].content_id")
    );
}

#[test]
fn values_may_be_copied_from_received_mail() {
    let ids = "<1@x.example> <2@x.example>";
    for between in ["\t", "\r\n ", "\r\n\t", "\n ", ""] {
        let value = format!(" <1@x.example>{between}<2@x.example>\r\n");
        let made = composed(&with_fields(&[("References", &value)])).unwrap();
        assert_eq!(fields(&made, "References"), [ids], "{value:?}");
    }
    let mut parts = with_fields(&[
        ("X-Note", "a\r\n\tb"),
        ("List-Help", "<https://a.example/x\r\n y>,\r\n <a:b>"),
        ("List-Id", "Our\r\n news\r\n <news.example>"),
    ]);
    parts.subject = "Re: a long\r\n subject\twith a tab".into();
    parts.to = vec!["Ann\r\n Lee\r\n\t<ann@x.example>".into()];
    let made = composed(&parts).unwrap();
    for (name, value) in [
        ("X-Note", "a b"),
        ("List-Help", "<https://a.example/xy>, <a:b>"),
        ("List-Id", "\"Our news\" <news.example>"),
        ("Subject", "Re: a long subject with a tab"),
        ("To", "\"Ann Lee\" <ann@x.example>"),
    ] {
        assert_eq!(fields(&made, name), [value]);
    }
    for between in ["\r\nBcc: ", "\nBcc: ", "\r ", "\r\n\r\n "] {
        let value = format!("<1@x.example>{between}<2@x.example>");
        let refused = composed(&with_fields(&[("References", &value)])).unwrap_err();
        assert!(refused.contains("contains a line break"), "{refused}");
    }
}

#[test]
fn only_fields_that_would_be_wrong_are_refused() {
    for (name, value) in [
        ("Content-Language", "de, en"),
        ("Content-Description", "Your receipt"),
        ("Content-Disposition", "inline"),
        ("Content-Class", "urn:content-classes:message"),
        ("Sender", "Desk <desk@shop.example>"),
        ("Received", "by shop.example; 14 Nov 2023 22:13:20 +0000"),
    ] {
        let made = composed(&with_fields(&[(name, value)])).unwrap();
        assert_eq!(fields(&made, name), [value]);
    }
    for (name, remedy) in [
        ("Content-Type", "send the message as raw"),
        ("content-transfer-encoding", "send the message as raw"),
        ("Content-Length", "would not match"),
        ("Bcc", "give the addresses in bcc"),
        ("Sender", "headers[0].value"),
    ] {
        let refused = composed(&with_fields(&[(name, "x")])).unwrap_err();
        assert!(refused.contains(remedy), "{refused}");
    }
    let made = composed(&with_fields(&[("x-postrider-tags", "a=1")])).unwrap();
    assert!(!made.contains("postrider-tags"), "{made}");
}
