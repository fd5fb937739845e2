//! The gRPC service `Messages`: timelines from Redis or from the message log, and events as they happen.

mod cancel;
mod job_status;
pub(crate) mod logged;
pub(crate) mod look_up;
mod watch_filter;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use access::caller::Caller;
use access::memory::{Memory, MessagePermits, acquire_or_busy};
use access::refusal::violations::{invalid, quoted, status, unavailable_with_advice};
use api::v1::messages_server::Messages;
use api::v1::{
    CancelRequest, CancelResponse, GetRequest, GetResponse, JobStatus, WatchRequest, WatchResponse,
};
use futures_util::{Stream, StreamExt, TryStreamExt as _, future, stream};
use model::{Clock, DirectoryRecord, JobId, MessageId, Tenant, Timestamp};
use prost::Message as _;
use queue::{Canceller, QueueError};
use records::{Directory, Feed};
use redis_state::History;
use runtime::Shutdown;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

pub(crate) use self::job_status::deciding_event;
use self::job_status::job_status;
use self::logged::LoggedMail;
use self::look_up::{MessageJobs, look_up, unknown_id};
use self::watch_filter::WatchFilter;

/// The maximum bytes of a page. By default, clients read at most 4 MiB.
pub(crate) const MAX_PAGE_BYTES: usize = 3 << 20;
/// The number of timelines that are read at once. Each can have 400 KiB.
const READ_CONCURRENCY: usize = 10;
/// The usual maximum delay until an accepted message has a history, and the interval to poll for
/// it.
const LAG: Duration = Duration::from_secs(3);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The service `postrider.v1.Messages`.
pub(crate) struct MessagesService {
    pub(crate) history: History,
    pub(crate) logged: LoggedMail,
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) feed: Feed,
    pub(crate) canceller: Canceller,
    pub(crate) memory: Arc<Memory>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) shutdown: Shutdown,
}

type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Messages for MessagesService {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let tenant = Caller::of(&request).one_tenant(&request.get_ref().tenant)?;
        let permits = request.extensions().get::<MessagePermits>().cloned();
        let GetRequest { id, page_token, .. } = request.into_inner();
        let id = message_id(&id)?;
        let log_token = page_token.strip_prefix(logged::TOKEN_PREFIX);
        let found = match log_token {
            Some(_) => Ok(None),
            None => self.find_recent(&tenant, id).await,
        };
        if self.logged.log.is_some() || matches!(found, Ok(Some(_))) {
            self.acquire_response_memory(&tenant, permits).await?;
        }
        let recent = match found {
            Ok(Some(found)) => {
                let page = self.recent(&tenant, &found, &page_token).await?;
                let is_whole = logged::is_complete_page(&page, found.jobs.len())
                    && self.logged.is_recent(&page.jobs, self.clock.now());
                if !page_token.is_empty() || is_whole {
                    return Ok(Response::new(page));
                }
                Ok(Some(page))
            }
            other => other.map(|_| None),
        };
        match (self.logged.page(&tenant, id, log_token.unwrap_or_default()).await, recent) {
            (Ok(Some(page)), _) | (_, Ok(Some(page))) => Ok(Response::new(page)),
            (_, Err(status)) | (Err(status), _) => Err(status),
            (Ok(None), Ok(None)) => Err(unknown_id(&self.history, id).await),
        }
    }

    async fn cancel(
        &self,
        request: Request<CancelRequest>,
    ) -> Result<Response<CancelResponse>, Status> {
        let tenant = Caller::of(&request).one_tenant(&request.get_ref().tenant)?;
        let permits = request.extensions().get::<MessagePermits>().cloned();
        let id = message_id(&request.into_inner().id)?;
        self.cancel_jobs(&tenant, id, permits).await.map(Response::new)
    }

    type WatchStream = WatchStream;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<WatchStream>, Status> {
        let WatchRequest { kinds, tenant, .. } = request.get_ref();
        let caller = Caller::of(&request);
        let tenant = if is_about_sources(kinds, &caller, tenant) {
            caller.check_admin().map(|()| None)?
        } else if *kinds == [i32::from(api::v1::EventKind::Audit)] {
            // An admin key may follow the audit trail of all tenants.
            caller.tenant(tenant)?
        } else {
            Some(caller.one_tenant(tenant)?)
        };
        let request = request.into_inner();
        let until_now = request.until_now;
        let (mut filter, since) = WatchFilter::check(request, tenant)?;
        let is_whole = self.feed.stream().has_events_since(since).await;
        if !is_whole.map_err(|error| interrupted(&error))? {
            let problem = "start.after_cursor: some events after this cursor are no longer kept (nats.event_age, \
                           nats.event_bytes, or a nats-server that lost its data); begin with start.since, which returns the remaining events";
            return Err(status(Code::OutOfRange, "CURSOR_TOO_OLD", problem));
        }
        let batches =
            if until_now { self.feed.recorded(since).await } else { self.feed.tail(since).await };
        let batches = batches.map_err(|error| interrupted(&error))?;
        let events = batches
            .map(move |batch| filter.select(batch))
            .map_ok(|events| stream::iter(events.into_iter().map(Ok)))
            .try_flatten();
        let shutdown = self.shutdown.clone();
        let ended = async move { shutdown.requested().await };
        let events = events.take_until(Box::pin(ended));
        let shutdown = self.shutdown.clone();
        let final_status = async move {
            let is_complete = until_now && !shutdown.is_requested();
            (!is_complete).then(|| {
                let problem = "the server is shutting down; watch another one from the last cursor";
                Err(status(Code::Unavailable, "SHUTTING_DOWN", problem))
            })
        };
        let final_status = stream::once(final_status).filter_map(future::ready);
        Ok(Response::new(Box::pin(events.chain(final_status))))
    }
}

impl MessagesService {
    /// Finds a message or a job by its `id`. Waits if it may just have been accepted.
    async fn find(&self, tenant: &Tenant, id: MessageId) -> Result<Option<MessageJobs>, Status> {
        let until = Instant::now() + remaining_lag(id, self.clock.now());
        loop {
            let found = look_up(&self.history, &self.directory, tenant, id).await?;
            if found.is_some() || Instant::now() >= until {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`find`](Self::find), but does not wait for a message that is already in the log.
    async fn find_recent(
        &self,
        tenant: &Tenant,
        id: MessageId,
    ) -> Result<Option<MessageJobs>, Status> {
        match look_up(&self.history, &self.directory, tenant, id).await? {
            None if !self.logged.has(tenant, id).await => self.find(tenant, id).await,
            found => Ok(found),
        }
    }

    /// The page of the timelines of `found` that follows `token`.
    async fn recent(
        &self,
        tenant: &Tenant,
        found: &MessageJobs,
        token: &str,
    ) -> Result<GetResponse, Status> {
        let jobs = jobs_after(&found.jobs, token)?;
        let (jobs, next_page_token) = page(&self.history, tenant, jobs).await?;
        Ok(GetResponse { message_id: found.message.to_string(), jobs, next_page_token })
    }

    /// Waits for memory for a large response. The call keeps it until the response has been sent.
    async fn acquire_response_memory(
        &self,
        tenant: &Tenant,
        permits: Option<MessagePermits>,
    ) -> Result<(), Status> {
        if let Some(permits) = permits {
            permits.push(acquire_or_busy(self.memory.answer(tenant)).await?);
        }
        Ok(())
    }
}

/// The status of as many `jobs` as fit in a page, and the token of the next page.
pub(crate) async fn page(
    history: &History,
    tenant: &Tenant,
    jobs: &[JobId],
) -> Result<(Vec<JobStatus>, String), Status> {
    let mut page = Vec::<JobStatus>::new();
    let mut bytes = 0;
    for part in jobs.chunks(READ_CONCURRENCY) {
        let timelines = history.timelines(tenant, part).await.map_err(history_unavailable)?;
        for (job, timeline) in timelines {
            let status = job_status(job, timeline);
            bytes += status.encoded_len();
            if bytes > MAX_PAGE_BYTES
                && let Some(last) = page.last()
            {
                let token = last.job_id.clone();
                return Ok((page, token));
            }
            page.push(status);
        }
    }
    Ok((page, String::new()))
}

/// How much longer the history of `id` may take to appear. An id that derives from an idempotency
/// key has no timestamp, so it gets the full [`LAG`].
pub(crate) fn remaining_lag(id: MessageId, now: Timestamp) -> Duration {
    let id = uuid::Uuid::from_bytes(*id.as_bytes());
    match (id.get_version_num(), id.get_timestamp()) {
        (8, _) => LAG,
        (7, Some(made)) => {
            let (seconds, _) = made.to_unix();
            let age = u64::try_from(now.as_second()).map_or(0, |now| now.saturating_sub(seconds));
            LAG.saturating_sub(Duration::from_secs(age))
        }
        _ => Duration::ZERO,
    }
}

/// The jobs after the one that `token` names, or all if it is empty.
fn jobs_after<'a>(jobs: &'a [JobId], token: &str) -> Result<&'a [JobId], Status> {
    if token.is_empty() {
        return Ok(jobs);
    }
    let last = jobs.iter().position(|job| job.to_string() == token);
    last.map(|last| &jobs[last + 1..]).ok_or_else(|| {
        let problem =
            "is not the next_page_token of an earlier response for this id; begin again without it";
        invalid("page_token", problem)
    })
}

/// Parses the message id or job id of a request.
pub(crate) fn message_id(id: &str) -> Result<MessageId, Status> {
    id.parse().map_err(|_| invalid("id", not_an_id(id)))
}

/// Explains what an id is, and where to get one.
fn not_an_id(text: &str) -> String {
    let (problem, remedy) = if text.contains('@') {
        (
            "is an email address, not an id",
            "to find the ids for a recipient, use postrider log --to ADDRESS, or postrider events --since 1h",
        )
    } else {
        (
            "is not an id",
            "the API, `postrider send` and the SMTP reply \"queued as\" return one for each message",
        )
    };
    let text = quoted(text);
    format!("{text} {problem}. Ids look like 0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0f; {remedy}")
}

pub(crate) fn history_unavailable(error: redis_state::RedisStateError) -> Status {
    tracing::warn!(%error, "timeline not read");
    status(
        Code::Unavailable,
        "HISTORY_UNAVAILABLE",
        "Redis is not responding, so message status is unavailable; mail is still being sent",
    )
}

pub(crate) fn interrupted(error: &QueueError) -> Status {
    unavailable_with_advice(
        error,
        "so events cannot be read at the moment; try again from the last cursor",
    )
}

/// Whether a watch is for the events of sources, which belong to no tenant. The listing of a domain has one.
fn is_about_sources(kinds: &[i32], caller: &Caller, tenant: &str) -> bool {
    use api::v1::EventKind::{BlocklistDelisted, BlocklistListed, WarmUpChanged};
    let is_about_source = |kind: &i32| match api::v1::EventKind::try_from(*kind) {
        Ok(WarmUpChanged) => true,
        Ok(BlocklistListed | BlocklistDelisted) => {
            tenant.is_empty() && caller.check_admin().is_ok()
        }
        _ => false,
    };
    !kinds.is_empty() && kinds.iter().all(is_about_source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_waits_only_for_ids_that_may_be_new() {
        let now = "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        let made = |second: u64| {
            let time = uuid::Timestamp::from_unix(uuid::NoContext, second, 0);
            MessageId::from_bytes(uuid::Uuid::new_v7(time).into_bytes())
        };
        let second = u64::try_from(now.as_second()).unwrap();
        assert_eq!(remaining_lag(made(second), now), LAG);
        assert_eq!(remaining_lag(made(second - 60), now), Duration::ZERO);
        assert_eq!(remaining_lag(MessageId::derived(&[b"key"]), now), LAG);
        assert_eq!(remaining_lag(MessageId::from_bytes([0; 16]), now), Duration::ZERO);
    }

    #[test]
    fn an_address_in_place_of_an_id_is_told_where_to_find_ids() {
        let refused = |id| message_id(id).unwrap_err().message().to_owned();
        let address = refused("ann@gmail.example");
        assert!(address.contains("is an email address"), "{address}");
        assert!(address.contains("postrider events"), "{address}");
        let other = refused("4711");
        assert!(other.starts_with("id: \"4711\" is not an id"), "{other}");
        assert!(other.contains("postrider send"), "{other}");
    }

    #[test]
    fn pages_follow_one_another() {
        let jobs = [JobId::fresh(), JobId::fresh(), JobId::fresh()];
        assert_eq!(jobs_after(&jobs, "").unwrap(), jobs);
        assert_eq!(jobs_after(&jobs, &jobs[0].to_string()).unwrap(), &jobs[1..]);
        assert!(jobs_after(&jobs, &jobs[2].to_string()).unwrap().is_empty());
        assert!(jobs_after(&jobs, "2").is_err());
    }
}
