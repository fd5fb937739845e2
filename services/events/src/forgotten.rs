//! What the database must not have: erased recipients and removed tenants (ADR 58).
//!
//! Both are recorded in the queue, so they reach the database even if it was away at the time.

use std::collections::HashSet;

use message_log::{Content, LogError, Writer};
use model::{DirectoryRecord, Erasure, Tenant};
use queue::{Directory, Erasures, Queue};
use runtime::Tasks;

/// The recipients that are erased from the database at once.
const RECIPIENTS_PER_STEP: usize = 100;

/// The tombstones, and the directory with its removals. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Forgotten {
    pub(crate) erasures: Erasures,
    pub(crate) directory: Directory<DirectoryRecord>,
}

/// What one connection of the writer has applied. A new connection applies everything again, because the database may
/// have been restored from a backup.
#[derive(Default)]
pub(crate) struct Applied {
    /// The numbers of the last changes of the tombstones and of the directory.
    changes: (u64, u64),
    erasures: HashSet<Erasure>,
}

impl Forgotten {
    /// Follows the directory, and waits until it is loaded.
    pub(crate) async fn follow(queue: &Queue, erasures: Erasures, tasks: &Tasks) -> Self {
        let (directory, follow) = queue.directory(api::read_record);
        let until = tasks.shutdown().token();
        tasks.spawn("follow directory", until.clone().run_until_cancelled_owned(follow));
        until.run_until_cancelled(directory.loaded()).await;
        Self { erasures, directory }
    }

    /// Whether `content` of `tenant` must not be kept.
    pub(crate) fn covers(&self, tenant: &Tenant, content: &Content) -> bool {
        let (at, mut recipients) = (content.accepted_at, content.recipients.iter());
        self.directory.was_removed_since(tenant, at)
            || recipients.any(|recipient| self.erasures.erased_since(tenant, *recipient, at))
    }

    /// Deletes from the database what was erased or removed since the last call.
    pub(crate) async fn apply(
        &self,
        writer: &mut Writer,
        applied: &mut Applied,
    ) -> Result<(), LogError> {
        let erasures = *self.erasures.changes().borrow();
        let directory = *self.directory.changes().borrow();
        if directory != applied.changes.1 {
            for removal in self.directory.removals() {
                writer.remove_tenant(&removal).await?;
            }
        }
        if erasures != applied.changes.0 {
            let all = self.erasures.list(None);
            let new = all.iter().filter(|erasure| !applied.erasures.contains(erasure));
            let new: Vec<Erasure> = new.cloned().collect();
            for of_tenant in new.chunk_by(|a, b| a.tenant == b.tenant) {
                for step in of_tenant.chunks(RECIPIENTS_PER_STEP) {
                    writer.erase(&step[0].tenant, step).await?;
                }
            }
            applied.erasures = all.into_iter().collect();
        }
        applied.changes = (erasures, directory);
        Ok(())
    }
}
