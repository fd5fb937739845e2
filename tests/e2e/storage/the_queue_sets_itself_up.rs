//! The first process creates the streams. A later start applies only changes of the configuration.

use postrider::local::Service;
use tests::{Api, Books, PATIENCE, Setup, letter};

use crate::PROGRAM;
use crate::support::broker;

#[tokio::test]
async fn services_start_together_on_an_empty_queue() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start().await?;
    let second = postrider::local::free_port()?.to_string();
    let elsewhere = [("POSTRIDER__INGEST__LISTEN", second.as_str())];
    for (name, verb, environment) in [
        ("ingest-1", "ingest", &[][..]),
        ("worker-1", "delivery", &[]),
        ("ingest-2", "ingest", &elsewhere),
        ("worker-2", "delivery", &[]),
    ] {
        cluster.start_service(&Service { name, verb, environment })?;
    }
    for (name, up) in [
        ("ingest-1", "ingest listening"),
        ("ingest-2", "ingest listening"),
        ("worker-1", "delivery working"),
        ("worker-2", "delivery working"),
    ] {
        cluster.logged(name, up).await?;
    }
    let verbs = cluster.verbs()?;
    let other = Api::anonymous(&format!("http://{second}"))?.with_key(verbs.key())?;
    let api = cluster.api(0)?;
    api.submit(letter("ann@gmail.example")).await?;
    other.submit(letter("bob@gmail.example")).await?;
    Books::default().read_until_ended(2, &mut other.events().await?, PATIENCE).await?;
    cluster.finish().await
}

#[tokio::test]
async fn changed_settings_reach_the_streams() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.nats.event_bytes = "64MiB".into();
        config.nats.spread_domains = vec!["gmail.example".into()];
    });
    let mut cluster = setup.start_with(0).await?;
    assert_eq!(event_bytes(cluster.nats_url()?).await?, 64 << 20);
    cluster.api(0)?.submit(letter("ann@gmail.example")).await?;

    let environment = [("POSTRIDER__NATS__EVENT_BYTES", "128MiB")];
    cluster.take("ingest")?.stop(PATIENCE).await?;
    cluster.start_service(&Service {
        name: "ingest-again",
        verb: "ingest",
        environment: &environment,
    })?;
    cluster.logged("ingest-again", "ingest listening").await?;
    assert_eq!(event_bytes(cluster.nats_url()?).await?, 128 << 20);

    cluster.start_service(&Service {
        name: "worker-1",
        verb: "delivery",
        environment: &environment,
    })?;
    Books::default().read_until_ended(1, &mut cluster.api(0)?.events().await?, PATIENCE).await?;
    cluster.finish().await
}

/// The streams whose data belongs to waiting jobs, and so must not expire.
const KEPT: [&str; 2] = ["BODIES", "KV_cancelled"];

#[tokio::test]
async fn no_process_shortens_body_retention() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let before = broker::streams(cluster.nats_url()?).await?;
    cluster.start_service(&Service {
        name: "worker-1",
        verb: "delivery",
        environment: &[
            ("POSTRIDER__INGEST__DEFAULT_LIFETIME", "1h"),
            ("POSTRIDER__INGEST__MAX_LIFETIME", "1h"),
            ("POSTRIDER__INGEST__MAX_SEND_AHEAD", "1h"),
        ],
    })?;
    cluster.logged("worker-1", "delivery working").await?;
    let after = broker::streams(cluster.nats_url()?).await?;
    for stream in KEPT {
        let [before, after] = [&before, &after].map(|streams| streams[stream].config.max_age);
        assert_eq!(before, after, "{stream}");
    }
    cluster.finish().await
}

#[tokio::test]
async fn a_lane_with_mail_cannot_be_removed() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().allowing("error: prepare the queue");
    let mut cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    for number in 0..16 {
        api.submit(letter(&format!("ann@d{number}.gmail.example"))).await?;
    }
    cluster.take("ingest")?.stop(PATIENCE).await?;
    cluster.start_service(&Service {
        name: "worker-1",
        verb: "delivery",
        environment: &[("POSTRIDER__NATS__LANES", "1")],
    })?;
    assert_eq!(cluster.ends("worker-1").await?, Some(1));
    let log = cluster.log("worker-1")?;
    assert!(log.contains("stream T-h") && log.contains("use the former lanes"), "{log}");
    cluster.finish().await
}

/// The size limit of the stream of events.
async fn event_bytes(url: &str) -> anyhow::Result<i64> {
    Ok(broker::streams(url).await?["EVENTS"].config.max_bytes)
}
