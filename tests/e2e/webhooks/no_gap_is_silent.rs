//! A webhook says since when it has missed events, and a replay from that time brings them.

use std::time::Duration;

use api::internal::WebhookCheckpoint;
use async_nats::jetstream;
use prost::Message as _;
use serde_json::Value;
use tests::{Cluster, PATIENCE, Receiver, eventually, letter};

use super::{listed, setup, start_events, state, webhook};

#[tokio::test]
async fn no_gap_is_silent() -> anyhow::Result<()> {
    let mut cluster = setup().saying_anything().start_with(0).await?;
    let mut receiver = Receiver::start().await?;
    receiver.answer("shop", None);
    webhook(&cluster, &format!("add shop {}", receiver.url("shop"))).await?;
    start_events(&mut cluster, "events-0").await?;
    let message = cluster.api(0)?.submit(letter("ann@gmail.example")).await?;
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let outboxes = jetstream.get_stream("WEBHOOKS").await?;
    eventually("a checkpoint has the request", PATIENCE, async || {
        let stored = outboxes.get_last_raw_message_by_subject("hook.checkpoint").await;
        let stored = stored.map(|stored| stored.payload).unwrap_or_default();
        Ok(WebhookCheckpoint::decode(stored)?.backlogs.into_keys().next())
    })
    .await?;
    assert_eq!(listed(&cluster, "shop").await?["missed_since"], Value::Null);

    // The request expires.
    let mut config = outboxes.cached_info().config.clone();
    config.max_age = Duration::from_secs(1);
    config.duplicate_window = Duration::from_secs(1);
    jetstream.update_stream(config).await?;
    let since = gap(&cluster, "events-0", "expired").await?;

    // The next process restores the stream's age.
    cluster.kill("events-0").await?;
    receiver.restart().await?;
    receiver.take("shop");
    receiver.answer("shop", Some("200 OK"));
    start_events(&mut cluster, "events-1").await?;
    webhook(&cluster, &format!("replay shop --since {since}")).await?;
    assert!(receiver.receive("shop", 1).await?[0].body.contains(&message.message_id));
    state(&cluster, "shop", |shop| shop["replay"].is_null() && shop["missed_since"].is_null())
        .await?;

    // An event leaves its stream while no process reads it.
    cluster.kill("events-1").await?;
    let events = jetstream.get_stream("EVENTS").await?;
    let last = events.cached_info().state.last_sequence;
    cluster.api(0)?.submit(letter("bob@gmail.example")).await?;
    eventually("the event is removed", PATIENCE, async || {
        let is_unread = events.get_info().await?.state.last_sequence > last;
        Ok((is_unread && events.purge().await?.success).then_some(()))
    })
    .await?;
    start_events(&mut cluster, "events-2").await?;
    gap(&cluster, "events-2", "unread").await?;
    cluster.finish().await
}

/// Waits for a gap that `service` has counted for this `reason`, and returns its beginning.
async fn gap(cluster: &Cluster, service: &str, reason: &str) -> anyhow::Result<String> {
    let shop = state(cluster, "shop", |shop| shop["missed_since"].is_string()).await?;
    let dropped = cluster.metric(service, "postrider_webhooks_dropped_total", &[reason]).await?;
    assert!(dropped >= Some(1.0), "{dropped:?}");
    assert!(webhook(cluster, "list").await?.contains("may have missed events"));
    Ok(shop["missed_since"].as_str().unwrap_or_default().to_owned())
}
