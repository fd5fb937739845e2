//! The suppression list in the memory of this process, shared by all its services.

use queue::{Queue, StoredShard, SuppressionUpdate};
use runtime::{Shutdown, Tasks};
use suppression::Suppressions;
use tokio::sync::watch;

/// Returns the list once it is fully loaded. A background task keeps it up to date.
pub(crate) async fn follow(queue: &Queue, tasks: &Tasks, shutdown: &Shutdown) -> Suppressions {
    let (known, loaded) = (Suppressions::default(), watch::Sender::new(false));
    let (list, is_loaded) = (known.clone(), loaded.clone());
    let following = queue.follow_suppressions(move |update| match update {
        SuppressionUpdate::Reset { secret } => begin(&list, secret),
        SuppressionUpdate::Shard { number, stored } => learn(&list, number, stored),
        SuppressionUpdate::CaughtUp => {
            is_loaded.send_replace(true);
        }
    });
    tasks.keep("suppression list", following);
    let mut loading = loaded.subscribe();
    tokio::select! {
        // Fails only if the sender were gone, and this function holds it.
        () = queue.set_up_during(async { drop(loading.wait_for(|loaded| *loaded).await) }) => {}
        () = shutdown.requested() => {}
    }
    tracing::debug!(suppressions = known.count(), "suppression list loaded");
    known
}

fn begin(known: &Suppressions, secret: u64) {
    if known.begin(secret) {
        tracing::error!(
            "a nats-server has lost its data, and the suppression list is empty: import the suppressed addresses again"
        );
    }
}

fn learn(known: &Suppressions, number: u16, stored: StoredShard) {
    match api::decode_shard(stored.bytes) {
        Ok(shard) => known.learn(number, stored.revision, &shard),
        Err(error) => {
            tracing::error!(%error, number, "part of the suppression list cannot be read, using its last known state: \
                 upgrade this process");
        }
    }
}
