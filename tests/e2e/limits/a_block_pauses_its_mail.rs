//! A provider that blocks some mail gets only probes of it, from all workers together, and the operator sees why.
//!
//! The simulation of the scheduler checks other stages of the session, and that the mail leaves when the block ends.

use std::time::Duration;

use api::v1::{EventKind, LearnedLimits, ListLimitsRequest, SubmitRequest};
use mailsim::config::Tls;
use tests::{Cluster, PATIENCE, Setup, eventually, letter, odd_provider, submit_all};
use tokio::time::sleep;

use crate::PROGRAM;

const MESSAGES: usize = 300;
/// Without a pause, the starting rate alone allows 100 attempts in this time.
const WATCHED: Duration = Duration::from_secs(5);

/// Two workers, and mail for a provider with these `manners`.
async fn send_to(manners: &str) -> anyhow::Result<Cluster> {
    send_with(Setup::new(PROGRAM), manners).await
}

async fn send_with(setup: Setup, manners: &str) -> anyhow::Result<Cluster> {
    let setup = setup.with_cluster_lanes().administered().saying_anything();
    let setup = setup.configured(|config| {
        config.mailsim.providers = vec![odd_provider("strict", Tls::Off, manners)];
    });
    let cluster = setup.start_with(2).await?;
    let letters = (0..MESSAGES).map(|number| SubmitRequest {
        campaign: "spring".to_owned(),
        ..letter(&format!("reader{number}@strict.example"))
    });
    submit_all(&cluster.api(0)?, letters, drop).await?;
    Ok(cluster)
}

/// Waits for a block, checks that only probes follow, and returns the blocked scopes.
async fn blocks(cluster: &Cluster) -> anyhow::Result<Vec<LearnedLimits>> {
    let list = async || {
        let listed = cluster.admin()?.limits().list_limits(ListLimitsRequest::default()).await?;
        let blocks = listed.into_inner().learned.into_iter().filter(|row| row.is_blocked);
        anyhow::Ok(blocks.collect::<Vec<_>>())
    };
    eventually("a block is listed", PATIENCE, async || Ok(list().await?.pop())).await?;
    let before = cluster.ledger()?.len();
    sleep(WATCHED).await;
    let probes = cluster.ledger()?.len() - before;
    assert!(before < MESSAGES / 3 && probes <= 20, "{before} attempts, and then {probes}");
    list().await
}

async fn has_gauge(cluster: &Cluster, name: &str, expected: f64) -> anyhow::Result<()> {
    eventually(name, PATIENCE, async || {
        Ok((cluster.metric("worker-1", name, &[]).await? == Some(expected)).then_some(()))
    })
    .await
}

#[tokio::test]
async fn a_blocked_source_is_paused_until_the_operator_resets_it() -> anyhow::Result<()> {
    let cluster = send_to("rcpt: say 550 5.7.1 Your IP address is on our block list").await?;
    let blocks = blocks(&cluster).await?;
    assert_eq!(blocks.iter().map(LearnedLimits::scope).collect::<Vec<_>>(), ["source default"]);
    has_gauge(&cluster, "postrider_throttle_blocked", 1.0).await?;
    let listed = cluster.administer("limit list").await?;
    assert!(listed.contains("blocked") && listed.contains("our block list"), "{listed}");

    let before = cluster.ledger()?.len();
    cluster.administer("limit reset all").await?;
    // Ten more probes would take minutes.
    eventually("the pause ends", PATIENCE, async || {
        Ok((cluster.ledger()?.len() >= before + 10).then_some(()))
    })
    .await?;
    cluster.finish().await
}

/// Each of its probes needs a reservation from Redis, after the connection is open.
#[tokio::test]
async fn a_source_with_a_daily_cap_is_probed_and_resumes() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.limits.rate = "5/s, 100000/d".to_owned();
    });
    let manners = "rcpt first 14: say 550 5.7.1 Your IP address is on our block list";
    let cluster = send_with(setup, manners).await?;
    eventually("the pause ends", PATIENCE, async || {
        Ok((cluster.ledger()?.len() >= 30).then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_sources_pause_ends_if_the_provider_greylists_instead() -> anyhow::Result<()> {
    greylisting_ends_the_pause_for("550 5.7.1 Your IP address is on our block list").await
}

#[tokio::test]
async fn a_sending_domains_pause_ends_if_the_provider_greylists_instead() -> anyhow::Result<()> {
    greylisting_ends_the_pause_for("550 5.7.23 SPF validation failed").await
}

async fn greylisting_ends_the_pause_for(block: &str) -> anyhow::Result<()> {
    let cluster =
        send_to(&format!("rcpt first 15: say {block}; rcpt: say 450 4.2.0 Greylisted")).await?;
    // As probes, these attempts would take over half an hour.
    eventually("the pause ends", PATIENCE, async || {
        Ok((cluster.ledger()?.len() >= MESSAGES * 2 / 3).then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn failed_authentication_pauses_the_sending_domain_and_not_the_source() -> anyhow::Result<()>
{
    let cluster = send_to("dot: say 550 5.7.26 Unauthenticated mail is not accepted").await?;
    let mut scopes: Vec<_> = blocks(&cluster).await?.iter().map(LearnedLimits::scope).collect();
    scopes.sort();
    assert_eq!(scopes, ["campaign spring of acme", "mail from acme.example of acme"]);
    has_gauge(&cluster, "postrider_throttle_tenant_blocks", 2.0).await?;
    cluster.finish().await
}

#[tokio::test]
async fn one_tenants_hosted_domains_pause_only_that_tenant() -> anyhow::Result<()> {
    const CUSTOMERS: usize = 6;
    let customer = |number: usize| format!("customer{}.example", number % CUSTOMERS);
    let setup = Setup::new(PROGRAM).tenant("other").administered().saying_anything();
    let setup = setup.configured(|config| {
        let manners = format!(
            "rcpt first {CUSTOMERS}: wait 1ms; rcpt: say 550 5.7.1 Your IP address is on our block list"
        );
        let mut host = odd_provider("strict", Tls::Off, &manners);
        host.domains.extend((0..CUSTOMERS).map(customer));
        config.mailsim.providers = vec![host];
    });
    let cluster = setup.start_with(1).await?;
    // Each domain accepts one message, and the first is the other tenant's.
    for number in 0..CUSTOMERS {
        let api = cluster.api(usize::from(number == 0))?;
        let message = api.submit(letter(&format!("ann@{}", customer(number)))).await?;
        api.has_event(&message.message_id, EventKind::Delivered).await?;
    }
    let letters =
        (0..MESSAGES).map(|number| letter(&format!("reader{number}@{}", customer(number))));
    submit_all(&cluster.api(0)?, letters, drop).await?;

    let scopes: Vec<_> = blocks(&cluster).await?.iter().map(LearnedLimits::scope).collect();
    assert!(scopes.contains(&"mail from acme.example of acme".to_owned()), "{scopes:?}");
    assert!(scopes.iter().all(|scope| scope.ends_with("of acme")), "{scopes:?}");
    cluster.finish().await
}
