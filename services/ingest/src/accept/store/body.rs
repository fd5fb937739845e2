//! Decides whether each job carries the body inline, or all jobs reference one shared body (ADR 74).

use access::refusal::{Reason, Refusal};
use model::{Body, Job, Packing, SharedBody};
use queue::PutError;

use super::published::{RETRY_HINT, refusal};
use crate::accept::Acceptor;
use crate::accept::draft::{Draft, StoredContent};

/// The most bytes that the copies of a body in its jobs may take together.
const MAX_INLINE_BYTES: usize = 256 << 10;

impl Acceptor {
    /// Prepares the content for this many `jobs`. Stores it if they are to share it.
    pub(super) async fn store_content(
        &self,
        draft: &Draft,
        jobs: usize,
    ) -> Result<StoredContent, Refusal> {
        // Compressing large content would hold up other calls, and attachments do not shrink.
        let (bytes, packing) = if draft.content.len() <= MAX_INLINE_BYTES {
            Packing::pack(&draft.content)
        } else {
            (draft.content.clone(), Packing::Plain)
        };
        if bytes.len().saturating_mul(jobs) <= MAX_INLINE_BYTES {
            return Ok(StoredContent { body: Body::Inline(bytes), packing });
        }
        self.readiness.count(&draft.tenant, bytes.len());
        let stored = Box::pin(self.bodies.put(&draft.tenant, draft.expires_at, &bytes)).await;
        let name = stored.map_err(|error| not_stored(draft, error))?;
        let jobs = u32::try_from(jobs).unwrap_or(u32::MAX);
        Ok(StoredContent { body: Body::Shared(SharedBody { name, jobs, position: 0 }), packing })
    }
}

/// Gives `job` its position among those that share a body.
pub(super) fn numbered(mut job: Job, position: u32) -> Job {
    if let Body::Shared(body) = &mut job.body {
        body.position = position;
    }
    job
}

fn not_stored(draft: &Draft, error: PutError) -> Refusal {
    let share = match error {
        PutError::Queue(error) => return refusal(&error),
        PutError::OverShare(share) => share,
    };
    tracing::warn!(tenant = %draft.tenant, %share, "tenant's share of the storage is full, refusing its message");
    let problem = format!(
        "the bodies of your queued messages fill your share of the storage ({share}), and nothing was queued; try \
         again after some are delivered or cancelled, or raise the nats-server's max_file_store"
    );
    Refusal::new(Reason::QueueFull, problem).retry(RETRY_HINT)
}
