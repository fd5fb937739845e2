//! The list of problems has each incident and nothing else, in every ingest and every tool, until it is repaired. In
//! `make proof`, the operator is also told of each once when it begins, and once when it ends.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::EventKind;
use delivery::config::DaneMode;
use mailsim::config::Tls;
use postrider::local::{Service, free_port};
use tests::{
    ADMIN_KEY, Api, Cluster, PATIENCE, Receiver, eventually, letter, limited, odd_provider, sized,
};
use tokio::time::{Instant, sleep};

use super::commands::{ALL, Cause, Operator, renew_certificate};
use crate::webhooks::{setup, start_events};

/// The beginning of each problem's id, and words of its cause.
const INCIDENTS: [(&str, &str); 7] = [
    ("certificate_expires//", "expires in 4 days"),
    ("dns_down//", "resolvers do not answer"),
    ("domain_degraded/globex/shop.example", "no longer right"),
    ("log_down//", "cannot be read"),
    ("source_blocked//default", "zen.spamhaus.org"),
    ("source_down//main", "Connection refused"),
    ("webhook_fails/acme/shop", "answered 410"),
];
const BLOCKED: usize = 6;
/// The first word about a problem that begins.
const BEGAN: [&str; 2] = ["Critical", "Warning"];
/// A notice waits for others, and an end for a return of its cause.
const NOTICE_TIME: Duration = PATIENCE.saturating_add(Duration::from_secs(180));

#[tokio::test]
async fn each_incident_is_listed_until_it_is_repaired() -> anyhow::Result<()> {
    let receiver = Receiver::start().await?;
    let (mut cluster, second) = start(&receiver).await?;
    let blocked = block_the_source(&mut cluster).await?;
    blocked.learns(Cause::Blocklist, ALL).await?;

    let zone = cluster.stack()?.zone_file();
    cluster.stack()?.add_domain(1, "shop.example").await?;
    let records = std::fs::read(&zone)?;
    std::fs::write(&zone, "")?;
    cluster.verbs_of(1)?.run(&["domain", "verify", "shop.example"]).await?;
    receiver.answer("shop", Some("410 Gone"));
    cluster.administer(&format!("webhook add shop {} --tenant acme", receiver.url("shop"))).await?;
    let relay =
        |address| format!("relay set main {address} --tls opportunistic --domain yahoo.example");
    cluster.administer(&relay(free_port()?.to_string())).await?;
    cluster.api(0)?.submit(letter("ann@yahoo.example")).await?;
    renew_certificate(&mut cluster, 5)?;
    cluster.postgres()?.stop().await?;
    eventually("the relay is down", PATIENCE, async || {
        Ok(cluster.administer("relay list").await?.contains("refused").then_some(()))
    })
    .await?;
    let environment = [
        ("POSTRIDER__DELIVERY__DNS_SERVERS", "127.0.0.1:9"),
        ("POSTRIDER__DELIVERY__TLS__DANE", "auto"),
    ];
    cluster.start_service(&Service {
        environment: &environment,
        ..Service::new("blind", "delivery")
    })?;

    for api in [cluster.admin()?, second.clone()] {
        lists(&api, &INCIDENTS).await?;
    }
    lists(&cluster.api(0)?, &INCIDENTS[6..]).await?;
    lists(&cluster.api(1)?, &INCIDENTS[2..3]).await?;
    every_tool_shows_them(&mut cluster).await?;
    let mut posted = Vec::new();
    each_is_told_once(&receiver, &mut posted, &BEGAN).await?;

    cluster.kill("blind").await?;
    cluster.postgres()?.start_again().await?;
    renew_certificate(&mut cluster, 90)?;
    let exchanger = format!("127.0.1.2:{}", cluster.stack()?.mx_port());
    cluster.administer(&relay(exchanger)).await?;
    std::fs::write(&zone, records)?;
    cluster.administer("domain verify shop.example --tenant globex").await?;
    receiver.answer("shop", Some("200 OK"));
    cluster.administer("webhook enable shop --tenant acme").await?;
    cluster.shared_out(&["worker-1"], PATIENCE).await?;
    cluster.administer("retry --domain distrusting.example").await?;
    lists(&second, &[("webhook_missed/acme/shop", "has missed events")]).await?;
    let remedy = second.current_problems().await?.remove(0).remedy;
    let replay = remedy.split('`').nth(1).and_then(|command| command.strip_prefix("postrider "));
    cluster.administer(replay.context("it names a command")?).await?;
    lists(&second, &[]).await?;
    each_is_told_once(&receiver, &mut posted, &["Resolved"]).await?;
    each_is_told_once(&receiver, &mut posted, &BEGAN).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_healthy_installation_has_no_problem() -> anyhow::Result<()> {
    let receiver = Receiver::start().await?;
    let (mut cluster, second) = start(&receiver).await?;
    cluster.stack()?.start_worker("worker-2")?;
    let sender = second.clone().with_key(cluster.key(0)?)?;
    // Longer than the delay of every kind that such mail could raise.
    let end = Instant::now() + Duration::from_secs(sized(75, 3600));
    let sending = async {
        for number in (0..).take_while(|_| Instant::now() < end) {
            let to = match number % 25 {
                0 => format!("bounce+{number}@gmail.example"),
                1 => format!("ann{number}@down.example"),
                ..12 => format!("ann{number}@outlook.example"),
                _ => format!("ann{number}@gmail.example"),
            };
            sender.submit(letter(&to)).await?;
            let problems = second.current_problems().await?;
            ensure!(problems.is_empty(), "{problems:#?}");
            sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    };
    tokio::try_join!(sending, restart_one_by_one(&mut cluster))?;
    assert_eq!(cluster.admin()?.current_problems().await?, []);
    ensure!(receiver.take("slack").is_empty(), "a notice was sent");
    cluster.finish().await
}

/// Every service, and the administrator's client for a second ingest. `receiver` plays Slack.
async fn start(receiver: &Receiver) -> anyhow::Result<(Cluster, Api)> {
    let setup = setup().tenant("globex").with_postgres().saying_anything().configured(|config| {
        let refusal = format!(
            "rcpt first {BLOCKED}: say 554 5.7.1 Service unavailable: client host blocked using zen.spamhaus.org"
        );
        config.mailsim.providers.push(odd_provider("distrusting", Tls::Offered, &refusal));
        config.delivery.providers = ["distrusting", "gmail", "outlook"].map(|name| limited(name, 100)).into();
        // The simulator's DNS is not signed, which is a problem.
        config.delivery.tls.dane = DaneMode::Off;
        config.delivery.retry_delays = vec!["1h".into()];
        config.notices.slack_url = receiver.url("slack");
    });
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    start_events(&mut cluster, "events").await?;
    let second = cluster.another_ingest().await?.with_key(ADMIN_KEY)?;
    Ok((cluster, second))
}

async fn block_the_source(cluster: &mut Cluster) -> anyhow::Result<Operator> {
    let (mut operator, api) = (Operator::of(cluster, "distrusting.example")?, cluster.api(0)?);
    for number in 0..BLOCKED {
        operator.id =
            api.submit(letter(&format!("ann{number}@distrusting.example"))).await?.message_id;
    }
    api.has_event(&operator.id, EventKind::Deferred).await?;
    Ok(operator)
}

/// Waits until `api` sees exactly these problems.
async fn lists(api: &Api, expected: &[(&str, &str)]) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let listed = eventually("the list is right", PATIENCE, async || {
        found = api.current_problems().await?;
        let has = |(id, words): &(&str, &str)| {
            found
                .iter()
                .any(|problem| problem.id.starts_with(id) && problem.summary.contains(words))
        };
        Ok((found.len() == expected.len() && expected.iter().all(has)).then_some(()))
    })
    .await;
    listed.with_context(|| format!("expected {expected:?}, found {found:#?}"))
}

/// In `make proof`, waits until Slack has had each incident in one of these `states`. `posted` collects all its lines.
async fn each_is_told_once(
    receiver: &Receiver,
    posted: &mut Vec<String>,
    states: &[&str],
) -> anyhow::Result<()> {
    if sized(true, false) {
        return Ok(());
    }
    let told = eventually("each incident is told", NOTICE_TIME, async || {
        for hook in receiver.take("slack") {
            let message = hook.objects().remove(0);
            posted.extend(message["text"].as_str().unwrap_or_default().lines().map(str::to_owned));
        }
        let counts = INCIDENTS.map(|(_, words)| {
            let lines = posted.iter().filter(|line| line.contains(words));
            lines.filter(|line| states.iter().any(|state| line.starts_with(*state))).count()
        });
        Ok(Some(counts).filter(|counts| !counts.contains(&0)))
    })
    .await;
    let counts = told.with_context(|| format!("{states:?} in {posted:#?}"))?;
    ensure!(counts.iter().all(|count| *count == 1), "{counts:?} of {states:?} in {posted:#?}");
    Ok(())
}

async fn every_tool_shows_them(cluster: &mut Cluster) -> anyhow::Result<()> {
    let config = cluster.stack()?.config_file().display().to_string();
    let verbs = cluster.verbs()?;
    let doctor = verbs.run(&["doctor", "--to", "gmail.example", "--config", &config]).await?;
    let (problems, top) = (cluster.administer("problems").await?, cluster.administer("top").await?);
    let kinds: BTreeSet<_> = INCIDENTS.iter().filter_map(|(id, _)| id.split('/').next()).collect();
    for kind in kinds {
        ensure!(
            doctor.out.contains(kind) && problems.contains(kind),
            "{kind}: {doctor:?} {problems}"
        );
        let label = format!("kind=\"{kind}\"");
        assert_eq!(cluster.metric("ingest", "postrider_problems", &[&label]).await?, Some(1.0));
    }
    assert_eq!(doctor.code, Some(1));
    ensure!(top.contains("shows 2 more"), "{top}");
    for command in ["reputation", "source check default --to gmail.example"] {
        let printed =
            verbs.clone().with_key(ADMIN_KEY).run(&Vec::from_iter(command.split(' '))).await?;
        ensure!(printed.out.contains("zen.spamhaus.org"), "{printed:?}");
    }
    Ok(())
}

async fn restart_one_by_one(cluster: &mut Cluster) -> anyhow::Result<()> {
    for name in ["feedback", "events", "worker-1", "worker-2", "ingest"] {
        sleep(Duration::from_secs(3)).await;
        cluster.take(name)?.stop(PATIENCE).await?;
        match name {
            "feedback" => cluster.stack()?.start_feedback().await?,
            "events" => start_events(cluster, "events-2").await?,
            "ingest" => cluster.stack()?.start_ingest().await?,
            worker => cluster.stack()?.start_worker(&format!("new-{worker}"))?,
        }
    }
    Ok(())
}
