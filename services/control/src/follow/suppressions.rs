//! Suppresses recipients because of events.
//!
//! All ingest processes share the reading of events. The rules decide which events change the list.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use model::{RecipientEvent, RecipientKey, Tenant};
use queue::QueueError;
use records::{Events, Feed};
use runtime::Shutdown;
use suppression::shard;

use crate::follow::timelines::DRAIN_TIMEOUT;
use crate::suppressions::Writer;
use crate::suppressions::share::Share;
use crate::suppressions::writer::WriteError;

/// The name that all ingest processes share, so that each batch is read by one of them.
const READER: &str = "suppressions";
/// The number of shards that are changed concurrently.
const CONCURRENCY: usize = 16;

/// Applies batches of events until shutdown.
pub(crate) async fn run(feed: Feed, writer: Arc<Writer>, shutdown: Shutdown) {
    let feed = feed.keeping_keys();
    feed.share(READER, shutdown.requested(), DRAIN_TIMEOUT, |events| apply(&writer, events)).await;
}

/// Applies the events, and returns whether all changes are stored. Idempotent.
async fn apply(writer: &Writer, events: Events) -> bool {
    let events =
        relevant(writer, events.current.into_iter().filter_map(api::recipient_event).collect());
    let mut shards: BTreeMap<(u16, Tenant), Vec<RecipientEvent>> = BTreeMap::new();
    for event in events {
        let number = (writer.known).shard_of(Some(&event.tenant), event.recipient_key);
        let of_tenant = shards.entry((number, event.tenant.clone()));
        of_tenant.or_default().push(event);
    }
    let changes = stream::iter(shards).map(|((number, tenant), events)| async move {
        let take_in = |shard: &mut _| {
            for event in &events {
                shard::take_in(shard, event, &writer.rules);
            }
        };
        let share = Some(Share::of_events(&tenant));
        let changed = writer.change_within(number, share, take_in).await;
        (tenant, changed)
    });
    let mut changes = changes.buffer_unordered(CONCURRENCY);
    let mut is_stored = true;
    while let Some((tenant, changed)) = changes.next().await {
        if let Err(error @ (WriteError::TooMany | WriteError::Queue(QueueError::TooLarge(_)))) =
            &changed
        {
            // A retry would block the events of all other tenants.
            tracing::error!(%tenant, %error, "a part of the suppression list is full, so a recipient is not suppressed");
        } else if let Err(error) = changed {
            tracing::warn!(%error, "suppressions not stored yet, trying again");
            is_stored = false;
        }
    }
    is_stored
}

/// Keeps the events that may change the list. Most events are deliveries, which matter only if they
/// reset a count of soft bounces.
fn relevant(writer: &Writer, mut events: Vec<RecipientEvent>) -> Vec<RecipientEvent> {
    let now = writer.now();
    let has_missing_address = |event: &RecipientEvent| {
        event.recipient.is_some()
            && (writer.known).lacks_address(&event.tenant, event.recipient_key)
    };
    events.retain(|event| shard::is_of_interest(event, now) || has_missing_address(event));
    let failed = events.iter().filter(|event| !shard::is_delivery(event));
    let failed: HashSet<RecipientKey> = failed.map(|event| event.recipient_key).collect();
    events.retain(|event| {
        let known = &writer.known;
        !shard::is_delivery(event)
            || has_missing_address(event)
            || failed.contains(&event.recipient_key)
            || known.counts_soft_bounces(&event.tenant, event.recipient_key)
    });
    events
}
