//! The suppression list in the memory of this process, shared by all its services.

use model::ShardId;
use queue::{Queue, StoredShard, SuppressionUpdate};
use runtime::{Shutdown, Tasks};
use suppression::Suppressions;
use tokio::sync::watch;

/// Returns the list once it is fully loaded. A background task keeps it up to date.
pub(crate) async fn follow(queue: &Queue, tasks: &Tasks, shutdown: &Shutdown) -> Suppressions {
    let known = Suppressions::default();
    let loaded = watch::Sender::new(false);
    let list = known.clone();
    let is_loaded = loaded.clone();
    let following = queue.follow_suppressions(move |update| match update {
        SuppressionUpdate::Reset => clear(&list),
        SuppressionUpdate::Shard { id, stored } => learn(&list, id, stored),
        SuppressionUpdate::CaughtUp => {
            is_loaded.send_replace(true);
        }
    });
    tasks.spawn_until_shutdown("suppression list", following);
    let mut loading = loaded.subscribe();
    tokio::select! {
        // This fails only if the sender is dropped, and this function holds it.
        () = queue.set_up_during(async { drop(loading.wait_for(|loaded| *loaded).await) }) => {}
        () = shutdown.requested() => {}
    }
    tracing::debug!(suppressions = known.count(), "suppression list loaded");
    known
}

fn clear(known: &Suppressions) {
    if known.clear() {
        tracing::error!(
            "a nats-server has lost its data, and the suppression list is empty: import the suppressed addresses again"
        );
    }
}

fn learn(known: &Suppressions, id: ShardId, stored: StoredShard) {
    match api::decode_shard(stored.bytes) {
        Ok(shard) => known.learn(id, stored.revision, &shard),
        Err(error) => {
            tracing::error!(%error, shard = %id, "part of the suppression list cannot be read, using its last known state: \
                 upgrade this process");
        }
    }
}
