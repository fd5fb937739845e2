//! `postrider top` answers within a second, even with a large backlog or a queue that is too busy
//! to count.

use std::time::Duration;

use api::v1::{Grouping, TopRequest, TopResponse};
use rustix::process::Signal;
use tests::{Api, Cluster, PATIENCE, Setup, eventually, sized};
use tokio::time::{Instant, sleep};

use crate::PROGRAM;

/// The number of scheduled messages, most with their own schedule, and of their domains.
const MESSAGES: usize = 1000;
const DOMAINS: usize = 100;
const ALL_MESSAGES: usize = 100_000;
const ALL_DOMAINS: usize = 5000;
/// The time limit at full size, on an idle machine.
const TIME_LIMIT: Duration = Duration::from_secs(1);
/// A slower answer means that the wait for new figures timed out.
const MAX_REFRESH_WAIT: Duration = Duration::from_millis(400);
const ROUNDS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[tokio::test]
async fn top_answers_at_once() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().saying_anything();
    let cluster = setup.start_with(1).await?;
    let mails = sized(MESSAGES, ALL_MESSAGES);
    let domains = sized(DOMAINS, ALL_DOMAINS);
    plan(&cluster, mails, domains).await?;

    let api = cluster.admin()?;
    let mut longest = Duration::ZERO;
    // A large backlog is outdated or estimated until ingest has read it.
    eventually("the count is exact", PATIENCE, async || {
        let (answer, took) = top(&api, Grouping::Domain).await?;
        longest = longest.max(took);
        let is_complete = answer.total.unwrap_or_default().waiting == mails as u64;
        Ok((is_complete && !answer.estimated).then_some(()))
    })
    .await?;
    for round in 0..ROUNDS {
        for by in [Grouping::Domain, Grouping::Provider, Grouping::Tenant] {
            let (answer, took) = top(&api, by).await?;
            println!("round {round}, {}: {took:.1?}", by.as_str_name());
            longest = longest.max(took);
            if by == Grouping::Domain {
                let total = answer.total.unwrap_or_default();
                assert_eq!(total.waiting, mails as u64, "{total:?}");
                assert_eq!(answer.rows.len() + answer.more_rows as usize, domains);
            }
        }
        // For the next round everything is counted anew.
        sleep(POLL_INTERVAL * 4).await;
    }
    assert!(longest < sized(PATIENCE, TIME_LIMIT), "{longest:?}");

    let server = cluster.nats_process()?;
    server.signal(Signal::STOP)?;
    let waited = last_figures(&api, mails as u64).await;
    server.signal(Signal::CONT)?;
    waited?;
    cluster.finish().await
}

/// Schedules `mails` messages for tomorrow.
async fn plan(cluster: &Cluster, mails: usize, domains: usize) -> anyhow::Result<()> {
    let mails = mails.to_string();
    let to = format!("d{{{domains}}}.gmail.example");
    let load = ["load", "--class", "bulk", "--size", "1KiB"];
    let planned = ["--send-in", "24h", "--messages", &mails, "--to", &to];
    let loaded = cluster.verbs()?.run(&[&load[..], &planned].concat()).await?;
    assert_eq!(loaded.code, Some(0), "{loaded:?}");
    Ok(())
}

async fn top(api: &Api, by: Grouping) -> anyhow::Result<(TopResponse, Duration)> {
    let request = TopRequest { by: by.into(), ..TopRequest::default() };
    let began = Instant::now();
    let answer = api.operations().top(request).await?.into_inner();
    Ok((answer, began.elapsed()))
}

/// Asks until the last figures are too old, and there are no others.
async fn last_figures(api: &Api, mails: u64) -> anyhow::Result<()> {
    loop {
        let (answer, took) = top(api, Grouping::Domain).await?;
        assert_eq!(answer.total.unwrap_or_default().waiting, mails);
        if took > MAX_REFRESH_WAIT {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
