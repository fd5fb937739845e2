//! Every event arrives, always under the same `webhook-id`, although the service, NATS and the receiver are killed.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use anyhow::ensure;
use async_nats::jetstream;
use tests::{
    Cluster, Hook, PATIENCE, Receiver, eventually, keyed, letter_to, messages, submit_stubbornly,
};

use super::{setup, start_events, webhook};
use crate::support::servers::{self, Damage};

const EVENTS: usize = 300;
const RECIPIENTS: usize = 50;

#[tokio::test]
async fn no_webhook_is_lost() -> anyhow::Result<()> {
    let mut cluster = setup().saying_anything().start_with(0).await?;
    let mut receiver = Receiver::start().await?;
    let secret = webhook(&cluster, &format!("add shop {}", receiver.url("shop"))).await?;
    let api = cluster.api(0)?;
    let count = messages(EVENTS);
    start_events(&mut cluster, "events-0").await?;
    let mut missing = HashSet::new();
    let mut ids = HashMap::new();
    let mut repeats = 0;
    for fault in 0..3 {
        // Requests are in flight when the fault strikes, and the application has not stored them.
        receiver.answer("shop", None);
        for message in 0..(count / 3).div_ceil(RECIPIENTS) {
            let to: Vec<String> =
                (0..RECIPIENTS).map(|n| format!("r{fault}-{message}-{n}@gmail.example")).collect();
            let request = letter_to(&to.iter().map(String::as_str).collect::<Vec<_>>());
            let is_stored = |answer: &api::v1::SubmitResponse| {
                answer.recipients.iter().all(|one| one.error.is_none())
            };
            let submit = async || Ok(api.submit(request.clone()).await.ok().filter(is_stored));
            let answer = eventually("ingest accepts", PATIENCE, submit).await?;
            missing.extend(answer.recipients.into_iter().map(|one| one.job_id));
        }
        let in_flight = receiver.receive("shop", 1).await?;
        receiver.answer("shop", Some("200 OK"));
        match fault {
            0 => {
                cluster.kill("events-0").await?;
                start_events(&mut cluster, "events-1").await?;
                start_events(&mut cluster, "events-2").await?;
            }
            1 => cluster.stack()?.nats_mut()[0].kill_and_restart().await?,
            _ => {}
        }
        receiver.restart().await?;
        let mut arrived = in_flight;
        eventually("every event arrives", 3 * PATIENCE, async || {
            arrived.extend(receiver.take("shop"));
            for hook in arrived.drain(..) {
                let job = hook.objects()[0]["data"]["job_id"].clone();
                let id = &hook.headers["webhook-id"];
                let job = job.as_str().unwrap_or_default();
                ensure!(
                    hook.is_signed_with(&secret)
                        && ids.entry(job.to_owned()).or_insert_with(|| id.clone()) == id,
                    "{hook:?}"
                );
                repeats += usize::from(hook.is_accepted && !missing.remove(job));
            }
            Ok(missing.is_empty().then_some(()))
        })
        .await?;
    }
    assert_eq!(ids.values().collect::<HashSet<_>>().len(), ids.len());
    println!("{} events arrived, and {repeats} repeats", ids.len());
    cluster.finish().await
}

#[tokio::test]
async fn a_damaged_replica_hides_no_webhook() -> anyhow::Result<()> {
    let setup = setup().on_three_nodes().saying_anything();
    let mut cluster = setup.configured(|config| config.nats.lanes = 1).start_with(0).await?;
    let receiver = Receiver::start().await?;
    webhook(&cluster, &format!("add shop {}", receiver.url("shop"))).await?;
    receiver.answer("shop", Some("503 Service Unavailable"));
    start_events(&mut cluster, "events-0").await?;
    queue_requests(&cluster, 0..2 * EVENTS).await?;
    // This replica gets a gap before its latest requests.
    servers::damage(&mut cluster, 1, Damage::Truncated).await?;
    servers::found_damaged(&cluster).await?;
    queue_requests(&cluster, 2 * EVENTS..3 * EVENTS).await?;

    cluster.kill("events-0").await?;
    receiver.take("shop");
    receiver.answer("shop", Some("200 OK"));
    start_events(&mut cluster, "events-1").await?;
    let mut jobs = HashSet::new();
    eventually("every event arrives", 3 * PATIENCE, async || {
        for object in receiver.take("shop").iter().flat_map(Hook::objects) {
            // A notice about the failing webhook has no job.
            jobs.extend(object["data"]["job_id"].as_str().map(str::to_owned));
        }
        Ok((jobs.len() == 3 * EVENTS).then_some(()))
    })
    .await?;
    cluster.finish().await
}

/// Submits the messages with these `numbers`, and waits until requests are stored for about all of them.
async fn queue_requests(cluster: &Cluster, numbers: Range<usize>) -> anyhow::Result<()> {
    let addresses = numbers.clone().map(|number| format!("r{number}@gmail.example"));
    submit_stubbornly(&cluster.api(0)?, addresses.map(|to| keyed(&to, &to)), drop).await?;
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    eventually("the requests are stored", 3 * PATIENCE, async || {
        let stream = jetstream.get_stream("WEBHOOKS").await.ok();
        let stored = stream.map_or(0, |stream| stream.cached_info().state.messages);
        Ok((stored >= numbers.end as u64).then_some(()))
    })
    .await
}
