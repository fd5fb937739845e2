//! Every event arrives, always under the same `webhook-id`, although the service, NATS and the receiver are killed.

use std::collections::{HashMap, HashSet};

use anyhow::ensure;
use tests::{PATIENCE, Receiver, eventually, letter_to, messages};

use super::{setup, start_events, webhook};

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
