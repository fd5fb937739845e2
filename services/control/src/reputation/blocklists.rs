//! The gRPC service `Blocklists`. The feedback service runs the checks, and stores their results in JetStream.

use std::sync::Arc;
use std::time::Duration;

use access::refusal::violations::status;
use api::internal::BlocklistRecord;
use api::v1::blocklists_server::Blocklists;
use api::v1::{BlocklistStatus, CheckBlocklistsRequest, GetBlocklistStatusRequest};
use api::{BLOCKLIST_REQUEST, BLOCKLIST_RESULTS};
use model::Clock;
use records::Directory;
use tonic::{Code, Request, Response, Status};

use crate::answer::change::not_changed;
use crate::sources::from_admin;

/// How long `CheckBlocklists` waits for its round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);

/// Validates and authorises requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct BlocklistService {
    records: Directory<BlocklistRecord>,
    clock: Arc<dyn Clock>,
}

#[tonic::async_trait]
impl Blocklists for BlocklistService {
    async fn get_blocklist_status(
        &self,
        request: Request<GetBlocklistStatusRequest>,
    ) -> Result<Response<BlocklistStatus>, Status> {
        from_admin(request)?;
        Ok(Response::new(self.status()))
    }

    async fn check_blocklists(
        &self,
        request: Request<CheckBlocklistsRequest>,
    ) -> Result<Response<BlocklistStatus>, Status> {
        from_admin(request)?;
        if self.status().lists.is_empty() {
            let problem = "no blocklist has been checked yet; name lists in feedback.blocklists.lists, and restart the feedback service";
            return Err(status(Code::FailedPrecondition, "NO_BLOCKLISTS", problem));
        }
        let asked = self.records.set(BLOCKLIST_REQUEST, &BlocklistRecord::default()).await;
        let asked = asked.map_err(|error| not_changed("the request", &error))?;
        let mut changes = self.records.changes();
        let is_answered =
            async { while self.results().request < asked && changes.changed().await.is_ok() {} };
        // After the timeout, the earlier results say that a round is due.
        let _ = tokio::time::timeout(ROUND_TIMEOUT, is_answered).await;
        Ok(Response::new(self.status()))
    }
}

impl BlocklistService {
    pub(crate) fn new(records: Directory<BlocklistRecord>, clock: &Arc<dyn Clock>) -> Self {
        Self { records, clock: Arc::clone(clock) }
    }

    /// The results of the last round, from memory. Empty if no list is configured.
    pub(crate) fn status(&self) -> BlocklistStatus {
        let results = self.results();
        let mut status = results.status.clone().unwrap_or_default();
        let asked = self.records.get(BLOCKLIST_REQUEST).map_or(0, |record| record.revision);
        let next = status.next_check_at.as_ref().and_then(api::timestamp_from_wire);
        status.is_due =
            next.is_some_and(|next| next <= self.clock.now() || asked > results.request);
        status
    }

    fn results(&self) -> Arc<BlocklistRecord> {
        let record = self.records.get(BLOCKLIST_RESULTS);
        record.and_then(|record| record.value.ok()).unwrap_or_default()
    }
}
