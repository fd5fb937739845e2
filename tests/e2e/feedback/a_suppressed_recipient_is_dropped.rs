//! Mail for a suppressed recipient is not queued and takes no room. It leaves an event, counts against the quota,
//! and SMTP clients get 250.

use std::net::Ipv4Addr;

use anyhow::Context as _;
use api::v1::{Event, EventKind, JobState, JobStatus, SubmitRequest};
use futures_util::future::try_join_all;
use ingest::config::ListenerTls;
use prost::Message as _;
use tests::{Api, Cluster, PATIENCE, Setup, eventually, letter, letter_of};

use crate::PROGRAM;
use crate::support::broker;

const ANN: &str = "ann@gmail.example";
const BOB: &str = "bob@gmail.example";
/// The envelope sender. It is in no domain of the tenant.
const STRANGER: &str = "stranger@gmail.example";
/// Messages per day.
const QUOTA: u64 = 20;

#[tokio::test]
async fn a_suppressed_recipient_is_dropped_by_smtp() -> anyhow::Result<()> {
    let mut cluster = cluster(0).await?;
    let api = cluster.api(0)?;
    suppression(&cluster, &["add", ANN]).await?;

    let dropped = send(&cluster, "transactional", &[ANN]).await?;
    let job = reaches(&api, &dropped, JobState::Suppressed).await?;
    assert!(job.events.iter().all(|event| event.at_submission), "{job:?}");
    send(&cluster, "bulk", &[ANN, BOB]).await?;
    assert_eq!(failures(&cluster).await?, 0, "neither needs bounce mail");

    // A whole domain is suppressed while mail for it waits.
    let queued = send(&cluster, "transactional", &["eve@yahoo.example"]).await?;
    suppression(&cluster, &["add", "*@Yahoo.example"]).await?;
    cluster.stack()?.start_worker("worker-1")?;
    let job = reaches(&api, &queued, JobState::Suppressed).await?;
    assert!(job.events[1].detail.ends_with("whole domain"), "{job:?}");

    // Only a message that others get leads to bounce mail, and that counts as well.
    send(&cluster, "transactional", &[BOB, "joe@yahoo.example"]).await?;
    let told = || -> anyhow::Result<usize> {
        let entries = cluster.ledger()?.into_iter();
        Ok(entries.filter(|entry| entry.recipient == STRANGER).count())
    };
    eventually("the sender is told", PATIENCE, async || {
        Ok((failures(&cluster).await? == 0 && told()? > 0).then_some(()))
    })
    .await?;
    assert_eq!(rest_of_quota(&api).await, QUOTA - 7, "six recipients and a bounce mail");
    assert_eq!(told()?, 1);
    assert!(cluster.ledger()?.iter().all(|entry| [BOB, STRANGER].contains(&&*entry.recipient)));

    let why = suppression(&cluster, &["why", "joe@yahoo.example"]).await?;
    assert!(why.contains("whole domain: *@yahoo.example"), "{why}");
    let file = cluster.file("exported.csv");
    std::fs::write(&file, suppression(&cluster, &["export"]).await?)?;
    suppression(&cluster, &["remove", "*@yahoo.example"]).await?;
    let why = suppression(&cluster, &["why", "joe@yahoo.example"]).await?;
    assert!(why.starts_with("joe@yahoo.example is not suppressed"), "{why}");
    suppression(&cluster, &["import", &file.to_string_lossy()]).await?;
    let kept = suppression(&cluster, &["remove", "joe@yahoo.example"]).await?;
    assert!(kept.contains("remove '*@yahoo.example'"), "{kept}");
    cluster.finish().await
}

#[tokio::test]
async fn a_suppressed_recipient_is_sent_by_a_repeated_call() -> anyhow::Result<()> {
    let cluster = cluster(1).await?;
    let api = cluster.api(0)?;
    suppression(&cluster, &["add", ANN]).await?;
    let request =
        SubmitRequest { idempotency_key: "receipt/4711".into(), ..letter_of(300 << 10, ANN) };
    let answers = try_join_all((0..5).map(|_| api.submit(request.clone()))).await?;
    for answer in &answers {
        let error = answer.recipients[0].error.as_ref();
        assert_eq!(error.context("it is not accepted")?.reason, "SUPPRESSED");
    }
    let message = &answers[0].message_id;
    reaches(&api, message, JobState::Suppressed).await?;
    assert_eq!(broker::messages(cluster.nats_url()?, &["BODIES"]).await?, 0);

    suppression(&cluster, &["remove", ANN]).await?;
    assert_eq!(api.submit(request).await?.recipients[0].error, None);
    let job = reaches(&api, message, JobState::Delivered).await?;
    let kinds: Vec<EventKind> = job.events.iter().map(Event::kind).collect();
    assert_eq!(kinds, [EventKind::Suppressed, EventKind::Accepted, EventKind::Delivered]);
    assert_eq!(cluster.ledger()?.len(), 1);

    a_suppression_gets_its_address(&cluster, &job.events[2]).await?;
    assert_eq!(rest_of_quota(&api).await, QUOTA - 1, "six calls are one message");
    cluster.finish().await
}

/// Records a complaint as feedback does if it cannot read the job's timeline.
async fn a_suppression_gets_its_address(
    cluster: &Cluster,
    delivered: &Event,
) -> anyhow::Result<()> {
    let complaint = Event {
        id: format!("{}:0:complained", delivered.job_id),
        kind: EventKind::Complained.into(),
        recipient: String::new(),
        message_id: String::new(),
        ..delivered.clone()
    };
    let batch = api::encode_batch(&[complaint.encode_to_vec()]);
    let nats = async_nats::jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    nats.publish("ev.0", batch.into()).await?.await?;
    eventually("the address is found", PATIENCE, async || {
        let list = suppression(cluster, &["list"]).await?;
        Ok(list.contains(&format!("\n{ANN}  bulk mail")).then_some(()))
    })
    .await
}

/// A cluster whose tenant has a quota, and no sending domain.
async fn cluster(workers: usize) -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered();
    let setup = setup.taking_smtp(&[ListenerTls::Starttls]);
    let cluster = setup.start_with(workers).await?;
    cluster.administer(&format!("tenant quota acme --messages-per-day {QUOTA}")).await?;
    Ok(cluster)
}

/// Runs `postrider suppression`, and returns what it prints.
async fn suppression(cluster: &Cluster, args: &[&str]) -> anyhow::Result<String> {
    let args = [&["suppression"], args].concat();
    let printed = cluster.verbs()?.run(&args).await?;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    Ok(printed.out)
}

/// Sends a message by SMTP, which must be accepted, and returns its id.
async fn send(cluster: &Cluster, class: &str, to: &[&str]) -> anyhow::Result<String> {
    let mut client = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    client.log_in("acme", cluster.key(0)?).await?;
    client.grant(format!("MAIL FROM:<{STRANGER}>\r\n")).await?;
    for to in to {
        client.grant(format!("RCPT TO:<{to}>\r\n")).await?;
    }
    client.grant("DATA\r\n").await?;
    let content =
        format!("From: shop@acme.example\r\nX-Postrider-Class: {class}\r\n\r\nHello\r\n.\r\n");
    let reply = client.grant(content).await?;
    let (_, rest) = reply.split_once("queued as ").with_context(|| reply.clone())?;
    Ok(rest.split([';', '\r']).take(1).collect())
}

/// Waits until the first job of `message` is in this `state`.
async fn reaches(api: &Api, message: &str, state: JobState) -> anyhow::Result<JobStatus> {
    eventually(state.as_str_name(), PATIENCE, async || {
        let jobs = api.get(message).await.unwrap_or_default().jobs;
        Ok(jobs.into_iter().next().filter(|job| job.state() == state))
    })
    .await
}

async fn failures(cluster: &Cluster) -> anyhow::Result<u64> {
    broker::messages(cluster.nats_url()?, &["FAILURES"]).await
}

/// Uses up the quota, and returns how much was left.
async fn rest_of_quota(api: &Api) -> u64 {
    let mut count = 0;
    while count <= QUOTA && api.submit(letter(BOB)).await.is_ok() {
        count += 1;
    }
    count
}
