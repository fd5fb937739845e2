//! Builds the timelines for `Messages.Get` from EVENTS.

use bytes::Bytes;
use model::{DirectoryRecord, JobId};
use prost::Message as _;
use queue::EventReader;
use records::{Directory, Erasures};
use redis_state::{History, TimelineEntry};
use runtime::Shutdown;
use std::time::Duration;

/// The name all ingest processes share, so that each batch is projected by one of them.
const READER: &str = "timelines";
const PAUSE: Duration = Duration::from_secs(1);
/// Write attempts before batches return to the stream. Each takes up to a second, plus the pause,
/// so all fit in the consumer's `ack_wait` of 30 s.
const TRIES: u32 = 8;
/// How long writing continues at shutdown. Unwritten batches are redelivered after `ack_wait`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Projects batches until shutdown.
pub(crate) async fn run(
    reader: EventReader,
    history: History,
    erasures: Erasures,
    shutdown: Shutdown,
) {
    let write = |batches| apply(&history, &erasures, batches);
    follow(reader, READER, shutdown, write).await;
}

/// Passes batches to `apply` until shutdown. All processes with the same `name` share the batches.
/// A batch is redelivered until `apply` returns `true`.
pub(crate) async fn follow<F, Applied>(
    reader: EventReader,
    name: &str,
    shutdown: Shutdown,
    apply: F,
) where
    F: Fn(Vec<Bytes>) -> Applied + Send + Sync,
    Applied: Future<Output = bool> + Send,
{
    loop {
        let projecting = reader.project(name, shutdown.requested(), &apply);
        let overdue = async {
            shutdown.requested().await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = overdue => {}
            ended = projecting => if let Err(error) = ended {
                tracing::warn!(%error, name, "projection of events interrupted, resuming");
            },
        }
        if shutdown.is_requested() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Writes the events to their timelines. Returns whether to acknowledge the batches.
async fn apply(history: &History, erasures: &Erasures, batches: Vec<Bytes>) -> bool {
    let events: Vec<_> = batches.into_iter().flat_map(events).collect();
    let endings = events.iter().filter(|event| api::ends_job(event));
    let ended: Vec<JobId> = endings.flat_map(|event| event.job_id.parse()).collect();
    let erased_at = |tenant: &str, key| erasures.erased_at(tenant, key);
    let kept = events.into_iter().filter(|event| !api::is_erased(event, erased_at));
    let entries: Vec<TimelineEntry> = kept.filter_map(entry).collect();
    for _ in 0..TRIES {
        match history.append(&entries).await {
            Ok(()) => {
                if let Err(error) = history.empty_completions(&ended).await {
                    tracing::debug!(%error, "completion records not emptied, they expire by themselves");
                }
                return true;
            }
            Err(error) if error.is_transient() => {
                tracing::debug!(%error, "timelines not written yet")
            }
            Err(error) => {
                tracing::error!(%error, events = entries.len(), "timelines cannot be written, skipping these events");
                return true;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    false
}

/// Decodes the events of a batch. An unreadable batch is logged and skipped.
pub(crate) fn events(batch: Bytes) -> Vec<api::v1::Event> {
    api::decode_batch(batch).unwrap_or_else(|error| {
        tracing::error!(%error, "batch of events is not readable, skipping it");
        Vec::new()
    })
}

/// Removes the recipient from `event` if it was erased.
pub(crate) fn without_erased(mut event: api::v1::Event, erasures: &Erasures) -> api::v1::Event {
    api::hide_erased(&mut event, |tenant, key| erasures.erased_at(tenant, key));
    event
}

/// Whether `event` is about a tenant that has been removed since. Such mail can still cause events.
pub(crate) fn is_of_removed_tenant(
    event: &api::v1::Event,
    directory: &Directory<DirectoryRecord>,
) -> bool {
    api::is_of_removed_tenant(event, |tenant, at| directory.was_removed_since(tenant, at))
}

/// Converts an event to a timeline entry. Skips events without a job id or a message id.
fn entry(event: api::v1::Event) -> Option<TimelineEntry> {
    if event.job_id.is_empty() || event.message_id.is_empty() {
        return None;
    }
    // The wire's id tells the opens and clicks of a job apart.
    let (event_id, encoded) = (event.id.clone(), event.encode_to_vec().into());
    match api::event_from_wire(event) {
        Ok(event) => Some(TimelineEntry {
            event_id,
            attempt: event.attempt,
            tenant: event.tenant,
            message: event.message_id,
            job: event.job_id,
            at: event.occurred_at,
            due: event.next_attempt_at,
            event: encoded,
        }),
        Err(error) => {
            tracing::error!(%error, "event is not readable, skipping it");
            None
        }
    }
}
