//! A tenant erases its recipients after sending. Their complaints still count against the campaign, and pause it.

use anyhow::ensure;
use api::v1::{GetReputationRequest, SubmitRequest};
use tests::{Http, PATIENCE, bulk, eventually, submit_all};

use super::{create_key, setup, wait_for};
use crate::feedback::bounces_and_complaints_become_events::Server;
use crate::webhooks::start_events;

const READERS: usize = 120;
const COMPLAINTS: usize = 20;
const COMPLAINT: &str = "From: complaints@gmail.example\r\nSubject: Complaint\r\n\
    Content-Type: multipart/report; report-type=feedback-report; boundary=x\r\n\r\n\
    --x\r\nContent-Type: text/plain\r\n\r\nSpam.\r\n\
    --x\r\nContent-Type: message/feedback-report\r\n\r\nFeedback-Type: abuse\r\nUser-Agent: x/1\r\nVersion: 1\r\n\r\n\
    --x\r\nContent-Type: text/rfc822-headers\r\n\r\nFrom: orders@acme.example\r\nSubject: Your receipt\r\n\r\n--x--";

#[tokio::test]
async fn erasing_escapes_no_guard() -> anyhow::Result<()> {
    let setup =
        setup().allowing("mail paused by the guard").allowing("mail is above a line of the guard");
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    start_events(&mut cluster, "events").await?;
    cluster.logged("ingest", "guard leading").await?;
    let key = create_key(&cluster, "legal --tenant acme --scope read --scope erase").await?;
    let api = cluster.api(0)?;
    let http = Http::new(&cluster.url()?, &key)?;

    let campaign = (0..READERS).map(|number| SubmitRequest {
        campaign: "spring".into(),
        ..bulk(&format!("ann+{number}@gmail.example"))
    });
    submit_all(&api, campaign, drop).await?;
    wait_for(&http, "/v1/statistics", |it| it["total"]["delivered"] == READERS).await?;
    // The erasure removes these, so that only the log knows the deliveries.
    let redis = cluster.stack()?.redis().url.clone();
    eventually("all timelines are written", PATIENCE, async || {
        let count: usize =
            tests::evaluate(&redis, "return #redis.call('KEYS', '*:log:acme:*')").await?;
        Ok((count == READERS).then_some(()))
    })
    .await?;

    let mut annoyed = cluster.ledger()?;
    annoyed.retain(|entry| entry.code == Some(250));
    annoyed.truncate(COMPLAINTS);
    let mut erase = vec!["erase"];
    erase.extend(annoyed.iter().map(|entry| entry.recipient.as_str()));
    let erased = cluster.verbs_with(&key)?.run(&erase).await?;
    ensure!(erased.code == Some(0), "{erased:?}");
    let mut server = Server::connect(&mut cluster).await?;
    for entry in &annoyed {
        server.send(&entry.sender, COMPLAINT).await?;
    }

    let finding =
        eventually("all complaints are counted, and mail is paused", PATIENCE, async || {
            let found = api.reputation().get_reputation(GetReputationRequest::default()).await?;
            let mut tenant = found.into_inner().tenants.remove(0);
            let is_counted = tenant.results.unwrap_or_default().complaints == COMPLAINTS as u64;
            Ok(tenant.findings.pop().filter(|finding| is_counted && finding.is_paused))
        })
        .await?;
    assert_eq!(finding.selection.unwrap_or_default().campaign, "spring");
    cluster.finish().await
}
