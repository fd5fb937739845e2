//! Only the administrator manages sources and pools, by command or by `apply`. They always fit together. A message can
//! name a pool that its tenant is allowed.

use std::net::Ipv4Addr;

use ingest::config::ListenerTls;
use serde_json::json;
use tests::{ADMIN_KEY, Cluster, Http, HttpAnswer, PATIENCE, Setup, eventually};

use crate::PROGRAM;

const FILE: &str = r#"
pool_rules = [{ pool = "news", tenant = "initech", class = "bulk" }]
pools = [{ name = "news", sources = ["mta-1=3"], tenants = ["acme", "initech"], fallback = "ses", fallback_after = "1h" }]
tenants = [{ name = "initech" }]
limits = [{ provider = "smtp.example.com", rate = "14/s" }]
sources = [
  { name = "mta-1", address = "127.0.9.1" },
  { name = "ses", relay = "smtp.example.com:465", username = "ann", password_file = "password" },
]
"#;

#[tokio::test]
async fn pools_are_applied_checked_and_named() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().tenant("globex");
    let cluster = setup.taking_smtp(&[ListenerTls::Starttls]).start_with(1).await?;
    let apply = async |text: &str, password: &str| {
        std::fs::write(cluster.file("all.toml"), text)?;
        std::fs::write(cluster.file("password"), password)?;
        cluster
            .administer(&format!("apply --prune --file {}", cluster.file("all.toml").display()))
            .await
    };
    let added = "+ source mta-1\n+ source ses\n~ limits of smtp.example.com: rate 14/s\n+ pool news\n~ pool rules:\n    news: tenant initech, class bulk\n+ tenant initech\n";
    assert_eq!(apply(FILE, "first").await?, added);
    assert_eq!(apply(FILE, "first").await?, "nothing to change\n");
    assert_eq!(apply(FILE, "second").await?, "~ source ses\n");
    assert_eq!(apply("tenants = [{ name = 'initech' }]", "").await?, "nothing to change\n");

    cluster.administer("limit remove smtp.example.com").await?;

    conflicts_are_refused(&cluster).await?;
    messages_name_the_pool(&cluster).await?;

    cluster.administer("tenant remove initech").await?;
    let pools = cluster.administer("pool list").await?;
    assert!(pools.contains("acme") && !pools.contains("initech"), "{pools}");
    assert_eq!(
        apply("pools = []\nsources = []", "").await?,
        "- pool news\n- source mta-1\n- source ses\n"
    );
    the_most_rules_fit_one_call(&cluster).await?;
    cluster.finish().await
}

async fn the_most_rules_fit_one_call(cluster: &Cluster) -> anyhow::Result<()> {
    const ROUTE: &str = "PUT /v1/pool-rules";
    let long = "a".repeat(50);
    let rule = |number| json!({ "pool": "default", "tenant": format!("{long}{number}"), "domain": format!("{long}.example") });
    let rules: Vec<_> = (0..2000).map(rule).collect();
    let admin = Http::new(&cluster.url()?, ADMIN_KEY)?;
    admin.call(ROUTE, &json!({ "rules": rules })).await?;
    // This sends all other rules by gRPC.
    cluster.administer("pool remove-rule 2000").await?;

    let tenant = Http::new(&cluster.url()?, cluster.key(0)?)?;
    let request = tenant.request("POST /v1/suppressions")?.body(" ".repeat(65 << 10));
    let refused = HttpAnswer::to(request).await?.json.to_string();
    assert!(
        refused.contains("fewer or shorter values") && !refused.contains("attachments"),
        "{refused}"
    );
    Ok(())
}

async fn conflicts_are_refused(cluster: &Cluster) -> anyhow::Result<()> {
    for (command, expected) in [
        ("source remove mta-1", "the pool news needs a source named mta-1"),
        ("pool remove news", "rule 1 needs a pool or source named news"),
        ("pool add-rule ses --tenant initech --position 1", "rule 2 can never match"),
        ("pool add-rule ses --provider gmial", "there is no provider gmial"),
        ("relay set ses evil.example:465 --username ann", "password: is missing"),
        (
            "relay set ses smtp.example.com:25 --username ann --tls opportunistic",
            "needs verified TLS",
        ),
        // The login stays if the command does not name one.
        ("relay set ses smtp.example.com:465 --tls opportunistic", "needs verified TLS"),
    ] {
        let refused = format!("{:?}", cluster.administer(command).await.err());
        assert!(refused.contains(expected), "{command}: {refused}");
    }
    assert!(cluster.verbs()?.run(&["source", "list"]).await?.err.contains("needs an admin key"));
    Ok(())
}

async fn messages_name_the_pool(cluster: &Cluster) -> anyhow::Result<()> {
    let send =
        ["send", "--from=a@acme.example", "--to=ann@gmail.example", "--text=Hi", "--pool=news"];
    let refused = cluster.verbs_of(1)?.run(&send).await?;
    assert!(refused.err.contains("pool: the tenant globex may not use"), "{refused:?}");
    assert_eq!(cluster.verbs()?.run(&send).await?.code, Some(0));
    let mut smtp = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    smtp.log_in("acme", cluster.key(0)?).await?;
    let message = "From: a@acme.example\r\nX-Postrider-Pool: news\r\n\r\nHi\r\n.";
    for line in ["MAIL FROM:<a@acme.example>", "RCPT TO:<bob@gmail.example>", "DATA", message] {
        smtp.grant(format!("{line}\r\n")).await?;
    }
    drop(smtp);
    let ledger = eventually("both arrive", PATIENCE, async || {
        Ok(Some(cluster.ledger()?).filter(|all| all.len() == 2))
    })
    .await?;
    assert!(ledger.iter().all(|entry| entry.client.to_string() == "127.0.9.1"), "{ledger:?}");
    Ok(())
}
