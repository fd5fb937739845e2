//! `source check` finds what a receiver would find, and connects from the source.

use serde_json::Value;
use tests::{ADMIN_KEY, PATIENCE, Setup, Verbs, eventually};

use super::succeed;
use crate::PROGRAM;

/// A public address, which this machine does not have.
const FOREIGN: &str = "193.99.144.85";
const ZONE: &str = "\
2.0.0.127.in-addr.arpa. 60 IN PTR good.shop.example.
good.shop.example. 60 IN A 127.0.0.2
85.144.99.193.in-addr.arpa. 60 IN PTR other.shop.example.
bad.shop.example. 60 IN A 127.0.0.2
spf.shop.example. 60 IN TXT \"v=spf1 ip4:127.0.0.2 -all\"
";

#[tokio::test]
async fn a_source_is_checked_from_a_worker() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().start().await?;
    cluster.reconfigure(|config| config.domains.spf_include = "spf.shop.example".into())?;
    std::fs::write(cluster.stack()?.zone_file(), ZONE)?;
    cluster.stack()?.start_ingest().await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    succeed(
        &admin,
        "source set good --address 127.0.0.2 --ehlo-name good.shop.example",
    )
    .await?;
    succeed(
        &admin,
        &format!("source set bad --address {FOREIGN} --ehlo-name bad.shop.example"),
    )
    .await?;
    let unanswered = admin.run(&["source", "check", "good"]).await?;
    assert!(
        unanswered.err.contains("no worker has answered"),
        "{unanswered:?}"
    );

    cluster.stack()?.start_worker("worker-1")?;
    cluster.shared_out(&["worker-1"], PATIENCE).await?;
    // DNS and the worker can miss their deadlines on a busy machine.
    for (source, code, result) in [("good", 0, "PASSED"), ("bad", 1, "FAILED")] {
        let expected = (Some(code), vec![format!("CHECK_RESULT_{result}"); 4]);
        eventually(
            &format!("{source} gives {expected:?}"),
            PATIENCE,
            async || Ok((check(&admin, source).await? == expected).then_some(())),
        )
        .await?;
    }
    let refused = cluster.verbs()?.run(&["source", "check", "good"]).await?;
    assert!(refused.err.contains("admin key"), "{refused:?}");
    assert_eq!(cluster.ledger()?, [], "a check sends no mail");
    cluster.finish().await
}

/// The exit code, and the result of each check.
async fn check(admin: &Verbs, source: &str) -> anyhow::Result<(Option<i32>, Vec<String>)> {
    let args = [
        "source",
        "check",
        source,
        "--to",
        "gmail.example",
        "-o",
        "json",
    ];
    let printed = admin.run(&args).await?;
    let checked = printed.json().unwrap_or_default();
    let findings = checked["findings"].as_array().into_iter().flatten();
    let result = |finding: &Value| Some(finding["result"].as_str()?.to_owned());
    Ok((printed.code, findings.filter_map(result).collect()))
}
