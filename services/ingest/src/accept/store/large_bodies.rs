//! Stores large bodies, records which jobs need them, and removes those that a crash has left behind (ADR 9).

use std::sync::Arc;
use std::time::Duration;

use access::refusal::{Reason, Refusal};
use model::{Body, Clock, JobId};
use queue::{LargeBodies, LargeBody, PutError, QueueError};

use super::published::{Published, RETRY_HINT, refusal};
use crate::accept::Acceptor;
use crate::accept::draft::Draft;

/// The sweep skips younger bodies. This is longer than any call or clock error.
const MIN_SWEEP_AGE: Duration = Duration::from_secs(12 * 3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(4 * 3600);
/// The delay of the first sweep, so that it does not add to the load after a restart.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(5 * 60);

impl Acceptor {
    /// Writes the content of `draft` to the object store. Call [`Self::record_jobs_of_body`] after
    /// its jobs are published.
    pub(crate) async fn store_large_body(&self, draft: &Draft) -> Result<Body, Refusal> {
        let (tenant, bytes) = (&draft.tenant, draft.content.len() as u64);
        let body = LargeBody::new(tenant.clone(), draft.id, bytes, draft.expires_at);
        match self.blobs.large().put(&body, &draft.content).await {
            Ok(()) => Ok(Body::Blob(body.name)),
            Err(PutError::Queue(error)) => Err(refusal(&error)),
            Err(PutError::OverShare(share)) => {
                tracing::warn!(%tenant, %share, "tenant's share of the storage is full, refusing its large message");
                let problem = format!(
                    "your queued messages over 256 KiB fill your share of the storage ({share}), and nothing was \
                     queued; try again after some are delivered or cancelled, or raise the nats-server's max_file_store"
                );
                Err(Refusal::new(Reason::QueueFull, problem).retry(RETRY_HINT))
            }
        }
    }

    /// Records which of the `published` jobs need `body`, if it is large. Without this record, only
    /// the sweep removes the body.
    pub(crate) async fn record_jobs_of_body(
        &self,
        draft: &Draft,
        body: &Body,
        published: &[Published],
    ) {
        let Body::Blob(name) = body else { return };
        let body = LargeBody {
            tenant: draft.tenant.clone(),
            message: draft.id,
            bytes: draft.content.len() as u64,
            name: name.clone(),
        };
        let queued = published.iter().filter(|one| may_be_queued(one));
        let jobs: Vec<JobId> = queued.map(|one| one.job).collect();
        if let Err(error) = Box::pin(self.blobs.large().record_jobs(&body, &jobs)).await {
            tracing::info!(message = %draft.id, %error, "jobs of a large body not recorded, leaving it to the sweep");
        }
    }
}

/// Whether the job may be in the queue. Any other error can follow a try that timed out but stored the job.
fn may_be_queued(published: &Published) -> bool {
    let is_refused = matches!(published.stored, Err(QueueError::Full(_) | QueueError::TooLarge(_)));
    !is_refused
}

/// Removes the large bodies that no job names, forever. Any number of processes may run this.
pub(crate) async fn sweep(bodies: LargeBodies, clock: Arc<dyn Clock>) {
    tokio::time::sleep(FIRST_SWEEP_DELAY).await;
    loop {
        let before = clock.now() - MIN_SWEEP_AGE;
        match bodies.sweep(before, |job| api::decode_job(job).ok()).await {
            Ok(0) => {}
            Ok(bodies) => tracing::info!(bodies, "removed large bodies that no job needs"),
            Err(error) => tracing::warn!(%error, "sweep of large bodies failed, trying later"),
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}
