//! Makes deferred mail due now.

use std::sync::Arc;
use std::time::Duration;

use access::refusal::violations::status;
use bytes::Bytes;
use model::{Job, Order, Selectable, Selection, Tenant, Timestamp};
use tonic::{Code, Status};

use super::OperationsService;
use super::orders::{Providers, not_reached};

/// A tenant may retry once in this time. Each retry reads all schedules, and providers take frequent ones for abuse.
const TENANT_INTERVAL: Duration = Duration::from_secs(5 * 60);

impl OperationsService {
    /// Uses up the tenant's retry, or says when it has the next one.
    pub(super) async fn claim_retry(&self, tenant: &Tenant) -> Result<(), Status> {
        match self.jobs.history.claim_retry(tenant, TENANT_INTERVAL).await {
            Ok(None) => Ok(()),
            Ok(Some(wait)) => {
                let problem = format!(
                    "a tenant can retry its mail once in 5 minutes; try again in {} s",
                    wait.as_secs().max(1)
                );
                Err(status(Code::ResourceExhausted, "RETRIED_RECENTLY", &problem))
            }
            Err(error) => {
                tracing::debug!(%error, "retry not counted");
                let problem =
                    "Redis does not answer, so the retry cannot be counted; try again later";
                Err(status(Code::Unavailable, "REDIS_UNAVAILABLE", problem))
            }
        }
    }

    /// Makes the selected mail due, and returns the number of messages.
    pub(super) async fn make_due(
        &self,
        selection: &Selection,
        providers: &Providers,
    ) -> Result<u64, Status> {
        let (suspensions, now) = (self.orders.suspensions(), self.orders.clock.now());
        let is_selected = |job: &Bytes| {
            api::decode_job(job.clone())
                .is_ok_and(|job| is_retried(&job, selection, providers, &suspensions, now))
        };
        let due = self.orders.publisher.hasten_selected(&is_selected, now).await;
        due.map_err(|error| not_reached(&error))
    }
}

/// Whether `job` is selected, and is neither scheduled nor suspended. If its provider is unknown, it stays as it is
/// wherever the provider matters.
fn is_retried(
    job: &Job,
    selection: &Selection,
    providers: &Providers,
    suspensions: &[Arc<Order>],
    now: Timestamp,
) -> bool {
    let provider = providers.0.get(job.destination());
    let suspends = |order: &Arc<Order>| {
        let provider = provider.or(order.selection.provider.as_ref());
        order.selects(&Selectable::job(job, provider))
    };
    selection.selects(&Selectable::job(job, provider))
        && job.send_at.is_none_or(|send_at| send_at <= now)
        && !suspensions.iter().any(suspends)
}
