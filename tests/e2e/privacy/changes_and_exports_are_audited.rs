//! The audit trail has each change, export and view of content, with its key, address and result. It has no secret and
//! no recipient, a tenant sees only its own entries, and a flood hides nothing.

use access::secret::key_sha256;
use anyhow::Context as _;
use ingest::config::RawAdminKey;
use serde_json::{Value, json};
use tests::{Cluster, Http, HttpAnswer, Receiver, letter};

use super::{create_key, dump_has, setup, wait_for};
use crate::webhooks::start_events;

const ANNS_KEY: &str = "the admin key of Ann";
const RECIPIENT: &str = "private@gmail.example";
const FLOOD: u64 = 300;
const FAILURES: usize = 10;

#[tokio::test]
async fn changes_and_exports_are_audited() -> anyhow::Result<()> {
    let ann = RawAdminKey { name: "ann".into(), key_sha256: key_sha256(ANNS_KEY) };
    let setup = setup().configured(|config| config.ingest.admin_keys = vec![ann]);
    let mut cluster = setup.start_with(0).await?;
    start_events(&mut cluster, "events").await?;
    let url = cluster.url()?;
    let receiver = Receiver::start().await?;
    let key =
        create_key(&cluster, "shop --tenant acme --network 127.0.0.0/8 --network 192.0.2.0/24")
            .await?;
    let ann = Http::new(&url, ANNS_KEY)?;
    let shop = Http::new(&url, &key)?;
    let whoami = cluster.verbs_with(&key)?.run(&["whoami"]).await?.out;
    assert_eq!(whoami, "API key shop of tenant acme; scopes send,read; expires never\n");

    let settings = json!({ "url": receiver.url("secret-path"), "kinds": ["audit"] });
    ann.call(
        "POST /v1/webhooks",
        &json!({ "tenant": "acme", "name": "trail", "settings": settings }),
    )
    .await?;
    ann.call(
        "PATCH /v1/tenants/globex",
        &json!({ "quotas": { "messages_per_day": 9 }, "keep_content": false }),
    )
    .await?;
    cluster.api(0)?.submit(letter("bob@gmail.example")).await?;
    make_calls(&url, &ann, &shop).await?;

    let key_of_recipient = model::RecipientKey::of(&RECIPIENT.parse()?);
    let all =
        wait_for(&ann, "/v1/audit", |it| it.to_string().contains("Suppressions.Import")).await?;
    let expected = [
        "acme/shop 127.0.0.1 192.0.2.7 Identity.LogIn OK".to_owned(),
        "acme/shop 127.0.0.1 203.0.113.7 Identity.LogIn UNAUTHENTICATED".to_owned(),
        "acme/shop 127.0.0.1 Admin.RevokeKey PERMISSION_DENIED".to_owned(),
        format!("acme/shop 127.0.0.1 Log.Search OK recipient=key:{key_of_recipient}"),
        format!(
            "acme/shop 127.0.0.1 Suppressions.Import OK addresses[0].note=(hidden) addresses[0].reason=manual \
             addresses[0].recipient=key:{key_of_recipient}"
        ),
    ];
    assert_eq!(lines(&all, "shop")?, expected);
    let origin = receiver.url("");
    let expected = [
        format!("acme/ann 127.0.0.1 Webhooks.Add OK name=trail settings.kinds=audit settings.url={} tenant=acme", origin.trim_end_matches('/')),
        "globex/ann 127.0.0.1 Admin.UpdateTenant OK keep_content=false quotas.messages_per_day=9 tenant=globex".to_owned(),
        "acme/ann 127.0.0.1 Contents.GetContent NOT_FOUND id=0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0f tenant=acme".to_owned(),
    ];
    assert_eq!(lines(&all, "ann")?, expected);
    assert_eq!(lines(&all, "admin")?.len(), 1, "the single admin key has a name, too");
    assert!(!all.to_string().contains("Submission"));
    assert_eq!(all.to_string().matches("Identity.LogIn").count(), 2, "a stranger has no entry");
    the_database_has_no_secret(&mut cluster, &key).await?;
    let hooks = receiver.receive("secret-path", 5).await?;
    assert!(hooks.iter().all(|hook| hook.objects()[0]["data"]["audit"]["key_name"] == "shop"));

    tenants_see_only_their_own(&cluster, &shop, &all).await?;
    a_flood_hides_nothing(&mut cluster, &shop).await?;
    cluster.finish().await
}

/// Logins, refused calls, a call that is not recorded, an export, a view of content, and a stream.
async fn make_calls(url: &str, ann: &Http, shop: &Http) -> anyhow::Result<()> {
    let stranger = Http::new(url, "a key that nobody has")?;
    for (http, route, person, status) in [
        (shop, "POST /v1/identity/log-in", "192.0.2.7", 200),
        (shop, "POST /v1/identity/log-in", "203.0.113.7", 401),
        (&stranger, "POST /v1/identity/log-in", "192.0.2.7", 401),
        (shop, "DELETE /v1/keys/shop", "", 403),
        (shop, "GET /v1/domains", "", 200),
        (shop, &format!("GET /v1/log?recipient={RECIPIENT}"), "", 200),
        (ann, "GET /v1/messages/0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0f/content?tenant=acme", "", 404),
    ] {
        let answer =
            HttpAnswer::to(http.request(route)?.header("postrider-forwarded-for", person)).await?;
        assert_eq!(answer.status, status, "{route}: {}", answer.json);
    }
    let import =
        json!({ "addresses": [{ "recipient": RECIPIENT, "reason": "manual", "note": RECIPIENT }] });
    shop.call("POST /v1/suppressions/import", &import).await?;
    Ok(())
}

async fn the_database_has_no_secret(cluster: &mut Cluster, key: &str) -> anyhow::Result<()> {
    let dump = cluster.postgres()?.dump().await?;
    assert!(dump_has(&dump, "Log.Search"));
    for secret in [RECIPIENT, key, "secret-path"] {
        assert!(!dump_has(&dump, secret), "the database has {secret}");
    }
    Ok(())
}

/// The entries of one key as text, the oldest first.
fn lines(page: &Value, key_name: &str) -> anyhow::Result<Vec<String>> {
    let entries = page["entries"].as_array().context("no entries")?.iter().rev();
    let calls = entries.map(|entry| &entry["audit"]).filter(|call| call["key_name"] == key_name);
    let line = |call: &Value| {
        let mut words = vec![format!("{}/{key_name}", call["tenant"])];
        words.extend(
            ["client_address", "forwarded_for", "method", "result"]
                .map(|field| call[field].to_string()),
        );
        let request = call["request"].as_object().into_iter().flatten();
        let mut request: Vec<String> =
            request.map(|(name, value)| format!("{name}={value}")).collect();
        request.sort();
        [words, request].concat().join(" ").replace('"', "").replace("  ", " ")
    };
    Ok(calls.map(line).collect())
}

async fn tenants_see_only_their_own(
    cluster: &Cluster,
    shop: &Http,
    all: &Value,
) -> anyhow::Result<()> {
    let own = shop.call("GET /v1/audit", &Value::Null).await?;
    assert_eq!(lines(&own, "shop")?, lines(all, "shop")?);
    assert!(lines(&own, "ann")?.is_empty());
    let first = shop.call("GET /v1/audit?page_size=2", &Value::Null).await?;
    let next = format!(
        "GET /v1/audit?page_token={}",
        first["next_page_token"].as_str().context("no token")?
    );
    assert_eq!(shop.call(&next, &Value::Null).await?["entries"][0], own["entries"][2]);
    for command in [&["audit"][..], &["events", "--kind", "audit", "--since", "1h"]] {
        let acme = cluster.verbs()?.run(command).await?;
        let globex = cluster.verbs_of(1)?.run(command).await?;
        assert!(acme.out.contains("acme/shop") && !acme.out.contains("(admin)"), "{acme:?}");
        assert!(
            globex.code == Some(0)
                && !globex.out.contains("acme")
                && !globex.out.contains("(admin)"),
            "{globex:?}"
        );
    }
    let followed = cluster.administer("events --kind audit --since 1h").await?;
    assert!(followed.contains("ann (admin)") && followed.contains("acme/shop"), "{followed}");
    Ok(())
}

/// Refused calls are counted exactly. The changes after them are listed, also those that fail: they may have had an
/// effect. Ingest stores the count when it stops.
async fn a_flood_hides_nothing(cluster: &mut Cluster, shop: &Http) -> anyhow::Result<()> {
    for _ in 0..FLOOD {
        HttpAnswer::to(shop.request("DELETE /v1/domains/acme.example")?).await?;
    }
    for _ in 0..FAILURES {
        let failed = shop
            .call("POST /v1/suspensions", &json!({ "selection": { "tenant": "globex" } }))
            .await;
        assert!(failed.is_err());
    }
    shop.call("POST /v1/messages/cancel", &json!({ "selection": { "campaign": "spring" } }))
        .await?;
    cluster.take("ingest")?.stop(tests::PATIENCE).await?;
    cluster.stack()?.start_ingest().await?;
    let calls = |page: &Value| -> u64 {
        let entries = page["entries"].as_array().into_iter().flatten();
        entries.filter_map(|entry| Some(entry["audit"]["omitted"].as_u64()? + 1)).sum()
    };
    let path = "/v1/audit?method=Admin.RemoveDomain&page_size=500";
    let flood = wait_for(shop, path, |page| calls(page) == FLOOD).await?;
    assert!(lines(&flood, "shop")?.len() < FLOOD as usize, "none was omitted");
    let changes = shop.call("GET /v1/audit?method=operations", &Value::Null).await?;
    assert_eq!(
        lines(&changes, "shop")?.get(FAILURES..).unwrap_or_default(),
        ["acme/shop 127.0.0.1 Operations.CancelSelected OK selection.campaign=spring"]
    );
    Ok(())
}
