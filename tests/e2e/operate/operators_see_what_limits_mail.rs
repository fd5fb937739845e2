//! One provider is at our limit, one refuses mail and one is down: `postrider top` names the cause of each.

use access::secret::key_sha256;
use anyhow::Context as _;
use mailsim::config::{Policy, RawDownWindow, RawProvider};
use serde_json::Value;
use tests::{Cluster, PATIENCE, Setup, Verbs, bulk, eventually, limited, provider, submit_all};

use crate::PROGRAM;

const ADMIN_KEY: &str = "the key of the administrator";
/// Per provider: more than the limited one accepts during this test on a fast machine.
const MESSAGES: usize = 40;
/// The worker's window, in jobs.
const WINDOW: usize = 100;
/// The metric that the chart scales workers by.
const RUNNABLE: &str = "postrider_delivery_runnable ";

#[tokio::test]
async fn operators_see_what_limits_mail() -> anyhow::Result<()> {
    let down = RawDownWindow { from: "0s".into(), until: "1h".into() };
    let setup = Setup::new(PROGRAM).tenant("globex").configured(|config| {
        config.ingest.admin_key_sha256 = Some(key_sha256(ADMIN_KEY));
        config.delivery.providers = vec![limited("limited", 1)];
        config.delivery.retry_delays = vec!["30s".into()];
        config.mailsim.providers = vec![
            provider("limited"),
            RawProvider { policy: Policy::Defer, ..provider("refusing") },
            RawProvider { down: vec![down], ..provider("down") },
        ];
    });
    let cluster = setup.start_with(1).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    for name in ["limited", "refusing", "down"] {
        let letters = (0..MESSAGES).map(|number| bulk(&format!("customer{number}@{name}.example")));
        submit_all(&cluster.api(0)?, letters, drop).await?;
    }
    submit_all(&cluster.api(1)?, [bulk("eve@refusing.example")], drop).await?;

    // All refused mail is counted, although it shares schedules. Some of the limited provider's
    // mail is sent meanwhile.
    for (name, limit, detail, waiting) in [
        ("limited", "rate", "1/s", 1..=MESSAGES),
        ("refusing", "provider", "451 4.3.0", MESSAGES + 1..=MESSAGES + 1),
        ("down", "circuit_breaker", "refused", MESSAGES..=MESSAGES),
    ] {
        let cause = format!("{name} is limited by {limit}");
        eventually(&cause, PATIENCE, async || {
            let row = row(&admin, name).await?;
            let said = row["detail"].as_str().unwrap_or_default();
            let count = row["waiting"].as_u64().unwrap_or_default();
            let is_named = row["limit"] == limit && said.contains(detail);
            Ok((is_named && waiting.contains(&(count as usize))).then_some(()))
        })
        .await?;
    }
    eventually("more workers would not help", PATIENCE, async || {
        Ok((runnable(&cluster).await? == 0).then_some(()))
    })
    .await?;
    a_tenant_sees_its_own_mail(&cluster.verbs_of(1)?).await?;
    cluster.finish().await
}

/// Mail that waits for a provider must not scale up workers, because another worker could not send
/// it.
#[tokio::test]
async fn unpulled_mail_is_shown_separately() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.window = WINDOW;
        config.mailsim.providers =
            vec![RawProvider { latency: "300ms".into(), ..provider("slow") }];
    });
    let cluster = setup.start_with(1).await?;
    let letters = (0..10 * WINDOW).map(|number| bulk(&format!("customer{number}@slow.example")));
    submit_all(&cluster.api(0)?, letters, drop).await?;
    eventually("a worker would help", PATIENCE, async || {
        // This makes ingest count at once.
        row(&cluster.verbs()?, "slow").await?;
        Ok((runnable(&cluster).await? > 0).then_some(()))
    })
    .await?;
    cluster.finish().await
}

/// The number of ready jobs that the worker has not pulled.
async fn runnable(cluster: &Cluster) -> anyhow::Result<u64> {
    let (_, metrics) = cluster.ask_health("worker-1", "/metrics").await?;
    let line = metrics.lines().find_map(|line| line.strip_prefix(RUNNABLE));
    Ok(line.context("no such metric")?.trim().parse()?)
}

async fn a_tenant_sees_its_own_mail(globex: &Verbs) -> anyhow::Result<()> {
    let printed = globex.run(&["top", "--by", "domain", "-o", "json"]).await?;
    for row in printed.json()?["rows"].as_array().into_iter().flatten() {
        assert_eq!(row["name"], "refusing.example", "{printed:?}");
        assert_eq!(row["detail"], "", "{printed:?}");
    }
    let refused = globex.run(&["top", "--tenant", "acme"]).await?;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.err.contains("only for the tenant globex"), "{refused:?}");
    Ok(())
}

/// The row whose name begins with `name`; null where there is none.
async fn row(verbs: &Verbs, name: &str) -> anyhow::Result<Value> {
    let args = ["top", "--by", "domain", "-o", "json"];
    let printed = verbs.run(&args).await?;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    let answer = printed.json()?;
    let mut rows = answer["rows"].as_array().into_iter().flatten();
    let is_wanted = |row: &&Value| row["name"].as_str().is_some_and(|of| of.starts_with(name));
    Ok(rows.find(is_wanted).cloned().unwrap_or_default())
}
