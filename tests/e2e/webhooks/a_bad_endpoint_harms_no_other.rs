//! An endpoint that hangs, fails or is gone gets retries, a bounded backlog and an end. Others do not notice.

use std::collections::HashSet;

use serde_json::Value;
use tests::{PATIENCE, Receiver, eventually, letter, letter_to};

use super::{MISSED, ids, listed, setup, start_events, state, webhook};

const ROUNDS: usize = 12;
const RECIPIENTS: usize = 40;

#[tokio::test]
async fn a_hanging_endpoint_has_a_bounded_backlog() -> anyhow::Result<()> {
    let setup = setup().configured(|config| {
        // WEBHOOKS then has 1 MiB, and one webhook a fifth of that: about 300 requests.
        config.nats.event_bytes = "4MiB".into();
        config.events.webhooks.timeout = "30s".into();
    });
    let setup = setup.allowing(MISSED);
    let mut cluster = setup.start_with(0).await?;
    let mut receiver = Receiver::start().await?;
    receiver.answer("hangs", None);
    webhook(&cluster, &format!("add hangs {}", receiver.url("hangs"))).await?;
    webhook(&cluster, &format!("add works {} --batch-size 500", receiver.url("works"))).await?;
    start_events(&mut cluster, "events").await?;
    let mut all = HashSet::new();
    for round in 0..ROUNDS {
        let to: Vec<String> =
            (0..RECIPIENTS).map(|n| format!("r{round}-{n}@gmail.example")).collect();
        cluster
            .api(0)?
            .submit(letter_to(&to.iter().map(String::as_str).collect::<Vec<_>>()))
            .await?;
        all.extend(ids(&receiver.receive("works", RECIPIENTS).await?));
    }
    let hanging = state(&cluster, "hangs", |webhook| webhook["missed_since"].is_string()).await?;
    let waiting = hanging["waiting_requests"].as_u64().unwrap_or_default();
    assert!((50..all.len() as u64).contains(&waiting), "{hanging}");
    assert_eq!(listed(&cluster, "works").await?["missed_since"], Value::Null);

    receiver.answer("hangs", Some("200 OK"));
    receiver.restart().await?;
    let since = hanging["missed_since"].as_str().unwrap_or_default();
    webhook(&cluster, &format!("replay hangs --since {since}")).await?;
    eventually("retries and the replay bring every event", PATIENCE, async || {
        let arrived = ids(&receiver.take("hangs"));
        all.retain(|id| !arrived.contains(id));
        Ok(all.is_empty().then_some(()))
    })
    .await?;
    let is_done = |webhook: &Value| {
        webhook["waiting_requests"] == 0
            && webhook["replay"].is_null()
            && webhook["missed_since"].is_null()
    };
    state(&cluster, "hangs", is_done).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_failing_endpoint_is_retried_and_then_switched_off() -> anyhow::Result<()> {
    let setup = setup().configured(|config| config.events.webhooks.disable_after = "2s".into());
    let mut cluster = setup.start_with(0).await?;
    let receiver = Receiver::start().await?;
    let redirect = format!("307 Moved\r\nlocation: {}", receiver.url("elsewhere"));
    for (name, answer) in
        [("gone", "410 Gone"), ("busy", "429 Busy\r\nretry-after: 7"), ("moved", &redirect)]
    {
        receiver.answer(name, Some(answer));
        webhook(&cluster, &format!("add {name} {} --kind accepted", receiver.url(name))).await?;
    }
    webhook(&cluster, &format!("add ops {} --kind webhook_disabled", receiver.url("ops"))).await?;
    cluster.api(0)?.submit(letter("ann@gmail.example")).await?;
    start_events(&mut cluster, "events").await?;

    let told = receiver.receive("ops", 3).await?;
    let names: HashSet<String> =
        told.iter().map(|hook| hook.objects()[0]["data"]["webhook"].to_string()).collect();
    assert!(names.len() == 3 && told[0].objects()[0]["type"] == "webhook.disabled", "{told:?}");
    assert_eq!((receiver.take("gone").len(), receiver.take("elsewhere").len()), (1, 0));
    let busy = receiver.take("busy");
    assert!(busy[1].at.duration_since(busy[0].at).as_secs() >= 7, "{busy:?}");
    assert_eq!(
        (&busy[0].body, &busy[0].headers["webhook-id"]),
        (&busy[1].body, &busy[1].headers["webhook-id"])
    );
    assert_ne!(busy[0].headers["webhook-signature"], busy[1].headers["webhook-signature"]);
    eventually("the attempts are listed", PATIENCE, async || {
        let attempts = webhook(&cluster, "attempts moved").await?;
        let has_detail = attempts.contains("/elsewhere") && attempts.contains("thanks");
        Ok((attempts.matches(" 307 ").count() == 2 && has_detail).then_some(()))
    })
    .await?;

    state(&cluster, "gone", |webhook| webhook["state"] == "disabled").await?;
    receiver.answer("gone", Some("200 OK"));
    webhook(&cluster, "enable gone").await?;
    assert_eq!(receiver.receive("gone", 1).await?[0].body, busy[0].body, "the request has waited");
    cluster.finish().await
}
