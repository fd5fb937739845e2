//! A PATCH of a tenant changes the fields in its body or its mask, all or none, and no others.

use serde_json::{Value, json};
use tests::{ADMIN_KEY, Http, HttpAnswer, Setup};

use crate::PROGRAM;

const PATCH: &str = "PATCH /v1/tenants/acme";

#[tokio::test]
async fn a_patch_changes_only_what_it_names() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    let admin = Http::new(&cluster.url()?, ADMIN_KEY)?;
    let acme = Http::new(&cluster.url()?, cluster.key(0)?)?;
    let settings = |tenant: &Value| {
        let quotas = &tenant["quotas"];
        json!([quotas["messages_per_day"], quotas["max_recipients"], tenant["without_subjects"]])
    };

    let all = json!({ "quotas": { "messages_per_day": 9, "max_recipients": 5 }, "without_subjects": true });
    let first = admin.call(PATCH, &all).await?;
    assert_eq!(settings(&first), json!([9, 5, true]));
    for (body, expected) in [
        (json!({ "quotas": { "max_recipients": 0 } }), json!([9, 0, true])),
        (json!({ "withoutSubjects": false }), json!([9, 0, false])),
        (json!({ "quotas": {}, "without_subjects": true }), json!([9, 0, true])),
        (json!({ "quotas": null }), json!([0, 0, true])),
        (
            json!({ "quotas": { "maxRecipients": 5 }, "without_subjects": null }),
            json!([0, 5, false]),
        ),
        (json!({ "tenant": { "quotas": { "messagesPerDay": "7" } } }), json!([7, 5, false])),
        (json!({ "update_mask": "quotas", "without_subjects": true }), json!([0, 0, false])),
    ] {
        assert_eq!(settings(&admin.call(PATCH, &body).await?), expected, "{body}");
    }

    let tracking = json!({ "mode": "individual" });
    for (caller, body, reason) in [
        (&admin, first, "OUTDATED"),
        (&admin, json!({}), "INVALID_FIELD"),
        (&admin, json!({ "tracking": {} }), "INVALID_FIELD"),
        (&admin, json!({ "update_mask": "quota" }), "INVALID_FIELD"),
        (&acme, json!({ "tracking": tracking, "links_are_blocked": false }), "ADMIN_KEY_NEEDED"),
        (&acme, json!({ "tracking": tracking, "counted_tags": [] }), "API_KEY_SCOPE"),
    ] {
        let answer = HttpAnswer::to(caller.request(PATCH)?.body(body.to_string())).await?;
        assert_eq!(answer.json["reason"], reason, "{body}");
    }
    let tenant =
        acme.call(PATCH, &json!({ "tracking": { "exempt_hosts": ["App.example"] } })).await?;
    let expected = json!({ "opens": false, "clicks": false, "mode": "anonymous", "exempt_hosts": ["app.example"] });
    assert_eq!((&tenant["tracking"], settings(&tenant)), (&expected, json!([0, 0, false])));
    cluster.finish().await
}
