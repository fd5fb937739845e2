//! Pulls the jobs of one stream into its window.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use queue::{Pulled, PulledMessage, Puller, QueueError, ScheduledBatch};
use runtime::{Shutdown, Tasks};

use super::intake::Intake;
use crate::job::window::{Occupancy, Permits, Window};

/// The pause after a pull that failed.
const PAUSE: Duration = Duration::from_secs(1);
/// The most jobs of one pull.
const MAX_PULL: usize = 250;

/// Pulls until `end`. `window` limits the jobs in progress.
pub(crate) async fn run(
    puller: Puller,
    window: Window,
    intake: Arc<Intake>,
    tasks: Tasks,
    end: Shutdown,
) -> anyhow::Result<()> {
    let mut is_flowing = false;
    loop {
        let permits = tokio::select! {
            biased;
            () = end.requested() => return Ok(()),
            permits = window.permits(MAX_PULL) => permits,
        };
        // A pull is read to its end even after `end`, so its jobs return to the queue at once and
        // not after `ack_wait`.
        //
        // After an empty pull, lift the byte limit: a message above it would block all messages
        // behind it.
        let bytes = if is_flowing { permits.free_bytes() } else { usize::MAX };
        match pull(&puller, bytes, permits, &intake, &tasks).await {
            Ok(received) => is_flowing = received > 0,
            Err(error) => {
                tracing::warn!(stream = puller.stream(), %error, "pull failed, trying again");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Pulls once, limited by `permits` and `bytes`. Returns the number of NATS messages.
async fn pull(
    puller: &Puller,
    bytes: usize,
    mut permits: Permits,
    intake: &Arc<Intake>,
    tasks: &Tasks,
) -> Result<usize, QueueError> {
    let messages = puller.messages(permits.count());
    let mut batch = std::pin::pin!(puller.pull(messages, bytes).await?);
    let mut received = 0;
    while let Some(pulled) = batch.next().await {
        let pulled = match pulled {
            Ok(pulled) => pulled,
            // A pull that reaches its byte limit also ends with an error.
            Err(_) if received > 0 => break,
            Err(error) => return Err(error),
        };
        received += 1;
        match pulled {
            PulledMessage::Job(job) => admit(job, &mut permits, intake, tasks).await,
            PulledMessage::ReadyBatch(jobs) => {
                for job in jobs {
                    admit(job, &mut permits, intake, tasks).await;
                }
            }
            PulledMessage::ScheduledBatch(batch) => {
                unpack(batch, &mut permits, intake, tasks).await
            }
        }
    }
    Ok(received)
}

/// Waits for room in the window, then passes the job to intake.
async fn admit(job: Pulled, permits: &mut Permits, intake: &Arc<Intake>, tasks: &Tasks) {
    let occupancy = permits.occupy(job.payload.len()).await;
    spawn_intake(job, occupancy, intake, tasks);
}

/// Passes the jobs of a batch to intake. Waits for room for all of them, because they are unpacked
/// together.
async fn unpack(batch: ScheduledBatch, permits: &mut Permits, intake: &Arc<Intake>, tasks: &Tasks) {
    let bytes: Vec<usize> = batch.jobs().map(Bytes::len).collect();
    let occupancies = permits.occupy_together(&bytes).await;
    let intake = Arc::clone(intake);
    let intake_tasks = tasks.clone();
    tasks.spawn("unpack", async move {
        for (job, occupancy) in intake.unpack(batch).await.into_iter().zip(occupancies) {
            spawn_intake(job, occupancy, &intake, &intake_tasks);
        }
    });
}

fn spawn_intake(job: Pulled, occupancy: Occupancy, intake: &Arc<Intake>, tasks: &Tasks) {
    let intake = Arc::clone(intake);
    tasks.spawn("intake", async move { intake.take(job, occupancy).await });
}
