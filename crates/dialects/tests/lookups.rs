//! The read-only calls that applications make besides sending.
#![cfg(test)]

use api::v1::{
    Caller, DomainState, ListDomainsResponse, Quotas, Scope, SendingDomain, Suppression,
    SuppressionReason, SuppressionScope, WhySuppressedResponse,
};
use bytes::Bytes;
use dialects::{ApiResponse, Dialect};
use http::Request;
use model::Timestamp;
use prost::Message;

/// The status and body for a GET of `uri`, if our API responds with `found`.
fn get(uri: &str, scheme: &str, found: &impl Message) -> (u16, String) {
    let request = Request::get(uri).header("authorization", format!("{scheme} key"));
    let head = request.body(()).unwrap().into_parts().0;
    let dialect = Dialect::of(&head.method, &head.uri, &head.headers).unwrap();
    let call = dialect.translate(&head, &Bytes::new(), 1 << 20, Timestamp::UNIX_EPOCH);
    let response = match call.and_then(|call| call.answer(found.encode_to_vec().into())) {
        Ok(ApiResponse::Done(response)) => response,
        Ok(ApiResponse::ReadOn(next)) => panic!("{next}"),
        Err(error) => dialect.refuse(&head.uri, &error),
    };
    (response.status().as_u16(), response.into_body())
}

#[test]
fn a_tenant_without_a_quota_has_a_large_one() {
    for uri in ["/v2/email/account", "/?Action=GetSendQuota"] {
        let (_, body) = get(uri, "AWS4", &Caller::default());
        assert!(body.contains("1000000000.0"), "{body}");
    }
}

#[test]
fn sendgrid_shows_the_daily_quota_as_credits() {
    let quotas = Some(Quotas { messages_per_day: 500, ..Quotas::default() });
    let (_, limited) = get("/v3/user/credits", "Bearer", &Caller { quotas, ..Caller::default() });
    assert!(limited.contains(r#""remain":500"#), "{limited}");
    assert!(limited.contains(r#""next_reset":"1970-01-02""#), "{limited}");
    let (_, unlimited) = get("/v3/user/credits", "Bearer", &Caller::default());
    assert!(unlimited.contains(r#""remain":1000000000"#), "{unlimited}");
    for uri in ["/v3/user/account", "/v3/user/profile"] {
        assert_eq!(get(uri, "Bearer", &Caller::default()).0, 200, "{uri}");
    }
}

#[test]
fn a_key_has_the_scopes_of_sendgrid_that_it_may_use() {
    let caller = Caller { scopes: vec![Scope::Send.into()], ..Caller::default() };
    assert_eq!(get("/v3/scopes", "Bearer", &caller).1, r#"{"scopes":["mail.send"]}"#);
}

#[test]
fn a_domain_is_verified_only_if_it_can_send() {
    let statuses =
        "/?Action=GetIdentityVerificationAttributes&Identities.member.1=a%40shop.example";
    for (state, is_verified) in [(DomainState::Pending, false), (DomainState::Degraded, true)] {
        let one = SendingDomain {
            name: "shop.example".into(),
            state: state.into(),
            ..SendingDomain::default()
        };
        let all =
            ListDomainsResponse { domains: vec![one.clone()], ..ListDomainsResponse::default() };
        assert_eq!(get("/v3/whitelabel/domains?domain=other.example", "Bearer", &all).1, "[]");
        for ((status, body), word) in [
            (get("/domains", "Bearer", &all), "\"verified\""),
            (get("/domains/shop.example", "Bearer", &one), "\"verified\""),
            (get("/v4/domains", "Basic", &all), "\"active\""),
            (get("/v3/domains/shop.example", "Basic", &one), "\"active\""),
            (get("/v3/whitelabel/domains", "Bearer", &all), "\"valid\":true"),
            (get("/v3/whitelabel/domains?domain=Shop.example", "Bearer", &all), "\"valid\":true"),
            (get("/v2/email/identities", "AWS4", &all), "SUCCESS"),
            (get("/v2/email/identities/shop.example", "AWS4", &one), "SUCCESS"),
            (get(statuses, "AWS4", &all), "a@shop.example</key><value><VerificationStatus>Success"),
        ] {
            assert_eq!((status, body.contains(word)), (200, is_verified), "{body}");
        }
    }
}

#[test]
fn an_address_is_only_on_the_list_of_its_reason() {
    use SuppressionReason::{Complaint, HardBounce, Unsubscribe};
    let lists = [
        ("/v3/d/bounces", "Basic", &[HardBounce][..]),
        ("/v3/d/complaints", "Basic", &[Complaint]),
        ("/v3/d/unsubscribes", "Basic", &[Unsubscribe]),
        ("/v3/suppression/bounces", "Bearer", &[HardBounce]),
        ("/v3/suppression/spam_reports", "Bearer", &[Complaint]),
        ("/v3/asm/suppressions/global", "Bearer", &[Unsubscribe]),
        ("/v2/email/suppression/addresses", "AWS4", &[HardBounce, Complaint]),
    ];
    for reason in [HardBounce, Complaint, Unsubscribe] {
        let scope =
            if reason == HardBounce { SuppressionScope::All } else { SuppressionScope::Bulk };
        let current =
            Suppression { reason: reason.into(), scope: scope.into(), ..Suppression::default() };
        let removed = Suppression { removed_at: Some(Default::default()), ..current.clone() };
        for (list, scheme, reasons) in lists {
            let is_listed = |one: &Suppression| {
                let found = WhySuppressedResponse {
                    suppressions: vec![one.clone()],
                    soft_bounces: Vec::new(),
                };
                get(&format!("{list}/a@x.example"), scheme, &found).1.contains("a@x.example")
            };
            assert_eq!(is_listed(&current), reasons.contains(&reason), "{list} {reason:?}");
            assert!(!is_listed(&removed), "{list}");
        }
    }
}

#[test]
fn a_bounce_has_the_codes_of_its_reply() {
    for (detail, code, status) in [
        ("553-5.1.1 no such user", "553", "5.1.1"),
        ("554 rejected by 5.9.1.7", "554", "5.0.0"),
        ("200 of these were imported", "550", "5.0.0"),
        ("", "550", "5.0.0"),
    ] {
        let bounce = Suppression {
            scope: SuppressionScope::All.into(),
            detail: detail.into(),
            ..Suppression::default()
        };
        let found = WhySuppressedResponse { suppressions: vec![bounce], soft_bounces: Vec::new() };
        let (_, body) = get("/v3/suppression/bounces/a@x.example", "Bearer", &found);
        assert!(body.contains(&format!(r#""status":"{status}""#)), "{body}");
        let (_, body) = get("/v3/d/bounces/a@x.example", "Basic", &found);
        assert!(body.contains(&format!(r#""code":"{code}""#)), "{body}");
    }
}

#[test]
fn a_missing_route_does_not_look_like_a_result() {
    for (uri, scheme) in [
        ("/contacts/a@x.example", "Bearer"),
        ("/v3/suppression/blocks/a@x.example", "Bearer"),
        ("/v3/d/whitelists/a@x.example", "Basic"),
        ("/v2/email/templates/a", "AWS4"),
    ] {
        let (status, body) = get(uri, scheme, &Caller::default());
        assert!(matches!(status, 400 | 422) && body.contains("is not supported"), "{uri}: {body}");
    }
}
