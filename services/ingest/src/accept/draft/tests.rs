use api::v1::MessageParts;

use super::*;
use crate::config::RawConfig;

fn request() -> SubmitRequest {
    SubmitRequest {
        recipients: vec!["bob@example.org".into(), "eve@example.org".into()],
        content: Some(Content::Parts(MessageParts {
            from: "ann@example.com".into(),
            subject: "hi".into(),
            text: "hello".into(),
            ..MessageParts::default()
        })),
        ..SubmitRequest::default()
    }
}

fn check(request: SubmitRequest) -> Result<Draft, String> {
    let config = Config::try_from(RawConfig::default()).unwrap();
    let now = Timestamp::from_second(1_700_000_000).unwrap();
    Draft::check(request, &"acme".parse().unwrap(), &config, now, 0, &Origin::Api)
        .map_err(|status| status.message().to_owned())
}

#[test]
fn each_copy_is_addressed_to_its_recipient_alone() {
    let draft = check(request()).unwrap();
    let content =
        StoredContent { body: Body::Inline(draft.content.clone()), packing: Packing::Plain };
    let job = draft.job(&draft.recipients[1], &content);
    assert_eq!(&job.recipient_header[..], b"To: eve@example.org\r\n");
    assert_eq!(job.sender.unwrap().to_string(), "ann@example.com");
    assert!(!String::from_utf8_lossy(&draft.content).contains("bob@"));
}

#[test]
fn an_automatic_answer_has_the_null_reverse_path() {
    let sender = |sender: &str| {
        let sender = sender.into();
        let draft = check(SubmitRequest { sender, ..request() })?;
        Ok::<_, String>(draft.sender.map(|sender| sender.to_string()))
    };
    assert_eq!(sender("<>").unwrap(), None);
    assert_eq!(sender("").unwrap().unwrap(), "ann@example.com");
    assert_eq!(sender("b@x.org").unwrap().unwrap(), "b@x.org");
    assert!(sender("<b@x.org>").is_err());
}

#[test]
fn a_message_is_dated_when_it_is_to_be_sent() {
    let raw = Content::Raw("From: a@example.com\n\nhi".into());
    for content in [request().content, Some(raw)] {
        for (seconds, date) in [(86_400, "Wed, 15 Nov 2023"), (-86_400, "Tue, 14 Nov 2023")] {
            let send_at = prost_types::Timestamp { seconds: 1_700_000_000 + seconds, nanos: 0 };
            let draft = check(SubmitRequest {
                send_at: Some(send_at),
                content: content.clone(),
                ..request()
            });
            let content = draft.unwrap().content;
            let expected = format!("Date: {date} 22:13:20 +0000\r\n");
            assert!(String::from_utf8_lossy(&content).contains(&expected), "{content:?}");
        }
    }
}

#[test]
fn the_first_job_id_derives_from_the_message_id() {
    let ids = |request| {
        let draft = check(request).unwrap();
        let ids = draft.recipients.iter().map(|to| draft.job_id(to));
        let ids: Vec<JobId> = ids.collect();
        assert_eq!(ids[0], draft.id.first_job_id());
        ids
    };
    let fresh = ids(request());
    assert!(fresh.iter().all(|id| !ids(request()).contains(id)));
    let mut keyed = SubmitRequest { idempotency_key: "receipt/4711".into(), ..request() };
    let first = ids(keyed.clone());
    assert_eq!(first, ids(keyed.clone()));
    // With the same key, a different first recipient must get a different id.
    keyed.recipients.reverse();
    assert!(first.iter().all(|id| !ids(keyed.clone()).contains(id)));
}

#[test]
fn every_fault_of_a_request_is_named_with_its_remedy() {
    let cases: [(SubmitRequest, &str); 7] = [
        (
            SubmitRequest { class: 7, ..request() },
            "class: 7 is not a class; use CLASS_TRANSACTIONAL (1)",
        ),
        (SubmitRequest { recipients: vec![], ..request() }, "recipients: is empty"),
        (
            SubmitRequest { recipients: vec!["bob".into()], ..request() },
            "recipients[0]: \"bob\" has no '@'",
        ),
        (SubmitRequest { sender: "x@y@".into(), ..request() }, "sender: \"x@y@\""),
        (SubmitRequest { content: None, ..request() }, "content: is missing"),
        (
            SubmitRequest { lifetime_seconds: u32::MAX, ..request() },
            "lifetime_seconds: is 4294967295",
        ),
        (SubmitRequest { campaign: "a\nb".into(), ..request() }, "campaign: "),
    ];
    for (request, expected) in cases {
        let problem = check(request).unwrap_err();
        assert!(problem.contains(expected), "{expected:?} is missing in: {problem}");
    }
}

#[test]
fn a_message_over_the_limit_is_refused_before_it_is_read() {
    let raw = Bytes::from(vec![b'x'; 26 << 20]);
    let problem =
        check(SubmitRequest { content: Some(Content::Raw(raw)), ..request() }).unwrap_err();
    assert!(
        problem.contains("raw: the message has 27262976 bytes, more than this server's 25MiB"),
        "{problem}"
    );
}

fn raw(header: &str) -> SubmitRequest {
    let raw = format!("From: ann@example.com\n{header}\n\nList-Id: <body.example>\n");
    SubmitRequest { content: Some(Content::Raw(raw.into())), ..request() }
}

#[test]
fn mail_that_says_it_is_bulk_is_bulk() {
    use Class::{Bulk, Transactional};
    for (header, class, campaign) in [
        ("Precedence: Bulk", Bulk, ""),
        ("precedence:\n list (news)", Bulk, ""),
        ("List-ID: News <news.example.com>", Bulk, ""),
        ("List-Unsubscribe-Post: List-Unsubscribe=One-Click", Bulk, ""),
        ("X-Listmonk-Campaign: 2e7e-4b51", Bulk, "2e7e-4b51"),
        ("X-Listmonk-Campaign: \x1b[2J", Bulk, ""),
        ("Precedence: Bulk\nX-EMAIL-ID: 42", Bulk, "42"),
        ("Precedence: Bulk\nX-Email-Id: 9f1c-77", Bulk, ""),
        ("X-EMAIL-ID: 42", Transactional, ""),
        ("Precedence: first-class", Transactional, ""),
        ("List-Unsubscribe: <https://example.com>", Transactional, ""),
        ("X-Listmonk-Subscriber: 2e7e", Transactional, ""),
    ] {
        let draft = check(raw(header)).unwrap();
        assert_eq!((draft.class, &*draft.labels.campaign), (class, campaign), "{header}");
    }
}

#[test]
fn the_senders_class_and_campaign_come_first() {
    let draft = check(SubmitRequest {
        class: api::v1::Class::Transactional.into(),
        campaign: "spring".into(),
        ..raw("X-Listmonk-Campaign: 2e7e")
    });
    let draft = draft.unwrap();
    assert_eq!(draft.class, Class::Transactional);
    assert_eq!(draft.labels.campaign, "spring");
}

#[test]
fn options_and_the_token_of_an_earlier_delivery_are_not_sent() {
    let draft = check(raw("X-Postrider-Token: old\r\nX-Postrider-Tags: a=1")).unwrap();
    assert!(!String::from_utf8_lossy(&draft.content).contains("X-Postrider-"));
    for name in ["X-SMTPAPI", "X-Mailgun-Recipient-Variables"] {
        let draft = check(raw(&format!("{name}: {{}}"))).unwrap();
        assert!(!String::from_utf8_lossy(&draft.content).contains(name));
    }
}
