//! The subject of every job names the recipient's domain (ADR 3). Any NATS tool can count and
//! remove one domain's ready and scheduled mail, without touching other domains.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::SubmitRequest;
use async_nats::jetstream;
use futures_util::TryStreamExt as _;
use model::{Clock as _, SystemClock};
use tests::{Books, PATIENCE, Setup, letter, submit_all};

use crate::PROGRAM;
use crate::support::broker;
use crate::support::drained::drained;

/// To each of two domains: this many at once, and this many later.
const MESSAGES: usize = 50;
const LATER: Duration = Duration::from_secs(15);
/// The subjects of the removed domain: ready jobs and waiting ones.
const REMOVED: [&str; 2] = ["*.*.*.gmail_example", "*.*.*.gmail_example.*"];
const LEFT: [&str; 2] = ["*.*.*.yahoo_example", "*.*.*.yahoo_example.*"];

#[tokio::test]
async fn one_domains_mail_can_be_removed() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(0).await?;
    let url = cluster.nats_url()?.to_owned();
    let send_at = Some(api::timestamp_to_wire(SystemClock.now().checked_add(LATER)?));
    let letters = |domain: &'static str| {
        (0..2 * MESSAGES).map(move |number| SubmitRequest {
            send_at: send_at.filter(|_| number >= MESSAGES),
            ..letter(&format!("customer{number}@{domain}"))
        })
    };
    let api = cluster.api(0)?;
    let mut books = Books::default();
    submit_all(&api, letters("gmail.example"), drop).await?;
    submit_all(&api, letters("yahoo.example"), |sent| books.accepted(sent)).await?;

    // Tickets hold no job.
    let all = count(&url, &[">"]).await? - count(&url, &["dw.>"]).await?;
    let removed = count(&url, &REMOVED).await?;
    let left = count(&url, &LEFT).await?;
    assert!(removed > 1 && left > 1 && removed + left == all, "{removed} and {left} of {all}");
    remove(&url, &REMOVED).await?;
    assert_eq!((count(&url, &REMOVED).await?, count(&url, &LEFT).await?), (0, left));

    cluster.stack()?.start_worker("worker-1")?;
    books.read_until_ended(2 * MESSAGES, &mut api.events().await?, PATIENCE).await?;
    drained(&url).await?;
    let ledger = cluster.ledger()?;
    let is_left = ledger.iter().all(|entry| entry.recipient.ends_with("@yahoo.example"));
    assert!(is_left && ledger.len() == 2 * MESSAGES, "{ledger:#?}");
    cluster.finish().await
}

/// Counts the messages with these subjects, in all streams of jobs.
async fn count(url: &str, subjects: &[&str]) -> anyhow::Result<usize> {
    let mut count = 0;
    for stream in streams(url).await? {
        for subject in subjects {
            let standing = stream.info_with_subjects(*subject).await?;
            let standing: Vec<(String, usize)> = standing.try_collect().await?;
            count += standing.iter().map(|(_, messages)| messages).sum::<usize>();
        }
    }
    Ok(count)
}

async fn remove(url: &str, subjects: &[&str]) -> anyhow::Result<()> {
    for stream in streams(url).await? {
        for subject in subjects {
            stream.purge().filter(*subject).await?;
        }
    }
    Ok(())
}

/// The streams of jobs.
async fn streams(url: &str) -> anyhow::Result<Vec<jetstream::stream::Stream>> {
    let client = async_nats::connect(url).await.context("connect to NATS")?;
    let context = jetstream::new(client);
    let mut streams = Vec::new();
    for name in broker::streams(url).await?.into_keys() {
        if ["T-", "B-", "DT-", "DB-"].iter().any(|kind| name.starts_with(kind)) {
            streams.push(context.get_stream(&name).await?);
        }
    }
    Ok(streams)
}
