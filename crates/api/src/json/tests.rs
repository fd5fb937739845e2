use serde_json::json;

use super::*;
use crate::v1::submit_request::Content;
use crate::v1::{
    ApiKey, BounceClass, Class, Event, EventKind, Scope, SubmitBatchRequest, SubmitRequest,
    WatchResponse,
};

#[test]
fn output_has_every_field_under_its_proto_name() {
    let key = ApiKey {
        name: "shop".into(),
        revision: 1 << 40,
        scopes: vec![Scope::Send.into(), 99],
        created_at: "2026-01-31T12:00:00Z".parse().ok(),
        ..ApiKey::default()
    };
    let expected = json!({
        "tenant": "", "name": "shop", "revision": 1_099_511_627_776_u64, "scopes": ["send", 99], "networks": [],
        "created_at": "2026-01-31T12:00:00Z", "expires_at": null, "last_used_at": null, "sha256": "",
        "default_class": null,
    });
    assert_eq!(to_json(&key), Ok(expected));
}

#[test]
fn a_nested_event_has_short_enum_values_and_reads_back() {
    let response = WatchResponse {
        event: Some(Event {
            kind: EventKind::Bounced.into(),
            bounce_class: BounceClass::InvalidRecipient.into(),
            is_dead_address: true,
            tags: [("kind".into(), "EVENT_KIND_BOUNCED".into())].into(),
            ..Event::default()
        }),
        cursor: "7".into(),
    };
    let json = to_json(&response).unwrap();
    let event = &json["event"];
    assert_eq!(event["kind"], "bounced");
    assert_eq!(event["bounce_class"], "invalid_recipient");
    assert_eq!(event.get("class"), Some(&Value::Null));
    assert_eq!(event["is_dead_address"], true);
    assert_eq!(event["tags"], json!({ "kind": "EVENT_KIND_BOUNCED" }));
    assert_eq!(from_json(json), Ok(response));
}

#[test]
fn input_takes_the_short_and_the_standard_form() {
    let expected = SubmitRequest {
        class: Class::Bulk.into(),
        lifetime_seconds: 60,
        content: Some(Content::Raw("hi".into())),
        ..SubmitRequest::default()
    };
    for json in [
        json!({ "class": "bulk", "lifetime_seconds": 60, "raw": "aGk=", "parts": null }),
        json!({ "class": "CLASS_BULK", "lifetimeSeconds": "60", "raw": "aGk=" }),
        json!({ "class": 2, "lifetime_seconds": 60, "raw": "aGk=" }),
    ] {
        assert_eq!(from_json(json).as_ref(), Ok(&expected));
    }
    let json = to_json(&expected).unwrap();
    assert_eq!((&json["raw"], json.get("parts")), (&json!("aGk="), None));
}

#[test]
fn the_parts_of_a_message_can_be_at_the_top_level() {
    let nested = json!({ "class": "bulk", "parts": { "to": ["ann@example.com"], "text": "Hi" } });
    let flat = json!({ "class": "bulk", "to": "ann@example.com", "text": "Hi" });
    assert_eq!(from_json::<SubmitRequest>(flat), Ok(from_json(nested).unwrap()));
    for both in [json!({ "raw": "aGk=", "to": "a" }), json!({ "cc": "a", "raw": "aGk=" })] {
        let error = from_json::<SubmitRequest>(both).unwrap_err();
        assert!(error.problem.starts_with("cannot be combined"), "{error}");
    }
}

#[test]
fn an_error_names_the_field_and_what_is_allowed() {
    for (message, expected) in [
        (
            json!({ "class": "blk" }),
            r#"messages[1].class: unknown value "blk"; use one of: transactional, bulk"#,
        ),
        (
            json!({ "parts": { "headers": [{ "nam": "X" }] } }),
            r#"messages[1].parts.headers[0]: unknown field "nam"; use one of: name, value"#,
        ),
        (json!({ "parts": { "headers": 1 } }), "messages[1].parts.headers: must be an array"),
        (
            json!({ "parts": {}, "raw": "aGk=" }),
            "messages[1].raw: cannot be combined with the parts of a message",
        ),
        (json!({ "sender": 5 }), "messages[1].sender: must be a string"),
        (json!({ "send_at": "soon" }), "messages[1].send_at: must be a time such as"),
        (json!("hello"), "messages[1]: must be an object"),
    ] {
        let read = from_json::<SubmitBatchRequest>(json!({ "messages": [{}, message] }));
        let error = read.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn base64_may_have_line_breaks() {
    let request: SubmitRequest = from_json(json!({ "raw": "aGVs\r\nbG8=\n" })).unwrap();
    assert_eq!(request.content, Some(Content::Raw("hello".into())));
}

#[test]
fn both_spellings_of_a_field_must_agree() {
    let read = |camel: &str, snake: &str| {
        let json = json!({ "idempotencyKey": camel, "idempotency_key": snake });
        from_json::<SubmitRequest>(json).map(|request| request.idempotency_key)
    };
    assert_eq!(read("a", "b").unwrap_err().field, "idempotency_key");
    for (camel, snake) in [("a", "a"), ("a", ""), ("", "a")] {
        assert_eq!(read(camel, snake).unwrap(), "a");
    }
}

#[test]
fn a_blank_cc_or_bcc_is_none() {
    assert_eq!(
        from_json::<SubmitRequest>(json!({ "to": "a", "cc": "", "bcc": "" })),
        Ok(from_json(json!({ "to": "a" })).unwrap())
    );
}

/// The short names depend on this convention.
#[test]
fn every_enum_has_an_unspecified_value_and_one_prefix() {
    let pool = DescriptorPool::decode(crate::DESCRIPTORS).unwrap();
    for values in pool.all_enums() {
        let first = values.default_value();
        let prefix = first.name().strip_suffix("UNSPECIFIED").unwrap();
        for value in values.values() {
            assert!(value.name().starts_with(prefix), "{}", value.full_name());
        }
    }
}
