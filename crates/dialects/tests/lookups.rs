//! The read-only calls that applications make besides sending.
#![cfg(test)]

use api::v1::Caller;
use bytes::Bytes;
use dialects::{Answer, Dialect};
use http::Request;
use model::Timestamp;
use prost::Message;

/// The status and body for a GET of `uri`, if our API answers with `found`.
fn get(uri: &str, scheme: &str, found: &impl Message) -> (u16, String) {
    let request = Request::get(uri).header("authorization", format!("{scheme} key"));
    let head = request.body(()).unwrap().into_parts().0;
    let dialect = Dialect::of(&head.method, &head.uri, &head.headers).unwrap();
    let call = dialect.translate(&head, &Bytes::new(), 1 << 20, Timestamp::UNIX_EPOCH);
    let response = match call.and_then(|call| call.answer(found.encode_to_vec().into())) {
        Ok(Answer::Done(response)) => response,
        Ok(Answer::ReadOn(next)) => panic!("{next}"),
        Err(error) => dialect.refuse(&head.uri, &error),
    };
    (response.status().as_u16(), response.into_body())
}

#[test]
fn a_tenant_without_a_quota_has_room() {
    for uri in ["/v2/email/account", "/?Action=GetSendQuota"] {
        let (_, body) = get(uri, "AWS4", &Caller::default());
        assert!(body.contains("1000000000.0"), "{body}");
    }
}
