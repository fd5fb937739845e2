//! One of three nats-servers comes back with damaged files, and leads the streams of jobs. A problem names it, and the
//! others take over. All mail arrives, and the server is replaced under load as docs/operations/replace-a-server.md says (ADR 96).

use std::time::Duration;

use anyhow::Context as _;
use api::v1::SubmitRequest;
use async_nats::jetstream;
use model::{Clock as _, JobId, MessageId, SystemClock};
use serde_json::{Value, json};
use tests::{Books, Cluster, PATIENCE, Setup, eventually, keyed, submit_stubbornly};

use crate::PROGRAM;
use crate::support::broker;
use crate::support::drained::drained;
use crate::support::servers::{self, Damage};
use crate::support::under_fire::{balanced, read_stubbornly};

/// For each of ready mail, scheduled mail, and mail during the replacement.
const MESSAGES: usize = 150;
const SINGLE_MESSAGES: usize = 6;
const VICTIM: usize = 1;

#[tokio::test]
async fn one_bad_disk_loses_nothing() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().on_three_nodes().saying_anything();
    let mut cluster = setup.configured(|config| config.nats.lanes = 1).start_with(0).await?;
    let name = cluster.stack()?.nats()[VICTIM].name();
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let soon = Some(api::timestamp_to_wire(SystemClock.now() + Duration::from_secs(20)));
    let scheduled = letters("later").map(|letter| SubmitRequest { send_at: soon, ..letter });
    let waiting = letters("ready").chain(scheduled);
    submit_stubbornly(&api, waiting, |answer| books.accepted(answer.response)).await?;
    cluster.logged("ingest", "all replicas have the same messages").await?;

    servers::damage(&mut cluster, VICTIM, Damage::FlippedBit).await?;
    assert_eq!(servers::found_damaged(&cluster).await?, [&*name]);
    servers::replace(&mut cluster, VICTIM).await?;

    servers::damage(&mut cluster, VICTIM, Damage::Truncated).await?;
    assert_eq!(servers::found_damaged(&cluster).await?, [&*name]);
    loses_an_election_that_it_has_won(&cluster, &name).await?;
    cluster.stack()?.start_worker("worker-1")?;
    read_stubbornly(&mut books, 2 * MESSAGES, &api).await?;

    let load = submit_stubbornly(&api, letters("load"), |answer| books.accepted(answer.response));
    tokio::try_join!(load, servers::replace(&mut cluster, VICTIM))?;
    read_stubbornly(&mut books, 3 * MESSAGES, &api).await?;
    balanced(&books, &cluster, 3 * MESSAGES)?;
    cluster.finish().await
}

#[tokio::test]
async fn a_server_that_cannot_write_stops_no_mail() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().on_three_nodes().saying_anything();
    let mut cluster = setup.configured(|config| config.nats.lanes = 1).start_with(1).await?;
    cluster.logged("ingest", "all replicas have the same messages").await?;
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let info: Value = jetstream.request("CONSUMER.INFO.T-h0.workers", &json!({})).await?;
    let leader = info["cluster"]["leader"].as_str().context("the consumer has no leader")?;
    let server = cluster.stack()?.nats().iter().find(|server| server.name() == leader);
    let store = server.context("the leader is unknown")?.store();

    let api = cluster.api(0)?;
    let mut books = Books::default();
    // One by one: the server needs a new file whenever the stream has become empty.
    for (number, letter) in letters("single").take(SINGLE_MESSAGES).enumerate() {
        if number == 2 {
            std::fs::rename(store.join("jetstream"), store.join("lost"))?;
        }
        submit_stubbornly(&api, [letter], |answer| books.accepted(answer.response)).await?;
        read_stubbornly(&mut books, number + 1, &api).await?;
        drained(cluster.nats_url()?).await?;
    }
    assert_eq!(servers::found_damaged(&cluster).await?, [leader]);
    balanced(&books, &cluster, SINGLE_MESSAGES)?;
    cluster.finish().await
}

#[tokio::test]
async fn a_damaged_replica_hides_no_cancellation() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().on_three_nodes().saying_anything();
    let mut cluster = setup.configured(|config| config.nats.lanes = 1).start_with(0).await?;
    let settings = queue::Settings { replicas: 3, ..broker::settings(cluster.nats_url()?) };
    let queue = queue::Queue::connect(settings).await?;
    let tenant = "acme".parse()?;
    let messages = Vec::from_iter((1..=20).map(|byte| MessageId::from_bytes([byte; 16])));
    let job = JobId::from_bytes([0; 16]);
    let canceller = queue.canceller().await?;
    for message in &messages {
        canceller.cancel_message(&tenant, *message).await?;
    }
    servers::damage(&mut cluster, VICTIM, Damage::FlippedBit).await?;
    servers::found_damaged(&cluster).await?;

    // Each load, as at a worker's start, reads from a random replica.
    for _ in 0..15 {
        let (cancellations, following) = queue.cancellations();
        tokio::select! {
            () = following => unreachable!("it runs forever"),
            () = cancellations.loaded() => {}
        }
        assert!(messages.iter().all(|message| cancellations.contains(&tenant, *message, job)));
    }
    cluster.finish().await
}

fn letters(name: &str) -> impl Iterator<Item = SubmitRequest> {
    let addresses = (0..MESSAGES).map(move |number| format!("{name}{number}@gmail.example"));
    addresses.map(|to| keyed(&to, &to))
}

/// Makes `server` the leader of the waiting stream and of the ready stream's consumer, and waits until it leads neither.
async fn loses_an_election_that_it_has_won(cluster: &Cluster, server: &str) -> anyhow::Result<()> {
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let ask = async |subject: String, request| {
        jetstream.request::<_, _, Value>(subject, &request).await.unwrap_or_default()
    };
    for (kind, name) in [("STREAM", "DT-h0"), ("CONSUMER", "T-h0.workers")] {
        eventually("the damaged server leads", PATIENCE, async || {
            let placement = json!({ "placement": { "preferred": server } });
            let answer = ask(format!("{kind}.LEADER.STEPDOWN.{name}"), placement).await;
            Ok((answer["success"] == true).then_some(()))
        })
        .await?;
        eventually("it leads no longer", PATIENCE, async || {
            let info = ask(format!("{kind}.INFO.{name}"), json!({})).await;
            let is_deleted = info["error"]["code"] == 404;
            let is_moved =
                info["cluster"]["leader"].as_str().is_some_and(|leader| leader != server);
            Ok((is_deleted || is_moved).then_some(()))
        })
        .await?;
    }
    Ok(())
}
