//! 100,000 different newsletters are due in the same second, while everything is stopped. Only a few come due when the
//! nats-server starts again, and it stays within its memory. Then each arrives once.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use api::v1::SubmitRequest;
use api::v1::submit_request::Content;
use async_nats::jetstream;
use async_nats::jetstream::stream::Info;
use model::{Clock as _, SystemClock, Timestamp};
use tests::{Books, Cluster, PATIENCE, bulk, eventually, sized, submit_all};

use super::{
    PROVIDERS, after_submitting, count, nats_peak, newsletter, queued_bytes, setup, sleep_until,
    timeout,
};
use crate::support::broker;
use crate::support::drained::drained;
use crate::support::under_fire::balanced;

const NATS_MEMORY: f64 = 512e6;
/// The most bytes that nats-server makes due by itself in one stream: 8 MiB, and what it has counted late.
const DUE_BYTES: u64 = 10 << 20;

#[tokio::test]
async fn different_messages_need_little_memory() -> anyhow::Result<()> {
    let mut cluster = setup().start_with(0).await?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let count = count(700, 100_000);
    let due = after_submitting(count, sized(50, 400))?;
    submit_all(&api, (0..count).map(|number| message(number, due)), |answer| {
        books.accepted(answer)
    })
    .await?;
    let queued = queued_bytes(&cluster).await?;
    let before = nats_peak(&cluster)?;
    let streams = broker::streams(cluster.nats_url()?).await?;
    let is_in_time = SystemClock.now() < due;
    ensure!(sized(true, is_in_time), "the messages were not scheduled in time");

    cluster.stack()?.nats_mut()[0].end_in_order().await?;
    sleep_until(due + Duration::from_secs(1)).await;
    cluster.stack()?.nats_mut()[0].start_again().await?;
    if is_in_time {
        only_a_few_come_due(&cluster, &streams).await?;
    }

    cluster.start_workers(1).await?;
    let mut events =
        eventually("ingest answers", PATIENCE, async || Ok(api.events().await.ok())).await?;
    books.read_until_ended(count, &mut events, timeout()).await?;
    drained(cluster.nats_url()?).await?;
    let memory = before.max(nats_peak(&cluster)?);
    println!("queue {} MB, nats-server {:.0} MB", queued / 1_000_000, memory / 1e6);
    assert!(balanced(&books, &cluster, count)?.is_empty());
    ensure!(memory < NATS_MEMORY, "the nats-server took {memory} bytes");
    cluster.finish().await
}

fn message(number: usize, due: Timestamp) -> SubmitRequest {
    let mut request = bulk(&format!("reader{number}@p{}.example", number % PROVIDERS));
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.html = newsletter(number);
    }
    SubmitRequest { send_at: Some(api::timestamp_to_wire(due)), ..request }
}

/// Without a worker, the schedules beyond the first few of each stream stay where they are.
async fn only_a_few_come_due(
    cluster: &Cluster,
    before: &BTreeMap<String, Info>,
) -> anyhow::Result<()> {
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    for (name, before) in
        before.iter().filter(|(name, info)| name.starts_with("DB-") && info.state.messages > 0)
    {
        let mut known = 0;
        let stream = jetstream.get_stream_no_info(name).await?;
        let last = eventually("no more comes due", PATIENCE, async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let last = stream.get_info().await.map_or(0, |info| info.state.last_sequence);
            let is_steady = std::mem::replace(&mut known, last) == last;
            Ok((is_steady && last > before.state.last_sequence).then_some(last))
        })
        .await?;
        let mut bytes = 0;
        for sequence in before.state.last_sequence + 1..=last {
            bytes +=
                stream.get_raw_message(sequence).await.map_or(0, |due| due.payload.len() as u64);
        }
        ensure!(before.state.bytes > DUE_BYTES * 3 / 2, "{name} is too small to show anything");
        ensure!(bytes < DUE_BYTES, "{bytes} bytes came due at once in {name}");
    }
    Ok(())
}
