//! Finds a tenant's message in the timelines.

use access::refusal::violations::status;
use model::{DirectoryRecord, JobId, MessageId, Tenant};
use prost::Message as _;
use records::Directory;
use redis_state::{History, RedisStateError};
use tonic::{Code, Status};

use super::history_unavailable;

/// A message and those of its jobs that were asked for.
pub(crate) struct MessageJobs {
    pub(crate) message: MessageId,
    pub(crate) jobs: Vec<JobId>,
}

/// Finds a message or a job by its `id`, without waiting. Does not find those of a removed tenant with the same name.
pub(crate) async fn look_up(
    history: &History,
    directory: &Directory<DirectoryRecord>,
    tenant: &Tenant,
    id: MessageId,
) -> Result<Option<MessageJobs>, Status> {
    let found = find(history, tenant, id).await;
    let Some(found) = found.map_err(history_unavailable)? else {
        return Ok(None);
    };
    if directory.removal(tenant).is_none() {
        return Ok(Some(found));
    }
    let event = any_event(history, tenant, &found.jobs).await;
    let event = event.map_err(history_unavailable)?;
    let was_removed_since = |tenant: &Tenant, at| directory.was_removed_since(tenant, at);
    let is_own = event.is_some_and(|event| !api::is_of_removed_tenant(&event, was_removed_since));
    Ok(is_own.then_some(found))
}

/// The error for an `id` that has no timeline. Its events may still exist, because they are kept longer.
pub(crate) async fn unknown_id(history: &History, id: MessageId) -> Status {
    let cause = match history.fullness().await {
        Ok(History::FULL..) => "unknown; Redis is full, and stores no status for new messages",
        Ok(_) | Err(_) => {
            "unknown, older than redis.retention and the message log, or of another tenant"
        }
    };
    let problem =
        format!("id: {cause}. To search the events instead: postrider events --since 7d --id {id}");
    status(Code::NotFound, "MESSAGE_UNKNOWN", &problem)
}

async fn find(
    history: &History,
    tenant: &Tenant,
    id: MessageId,
) -> Result<Option<MessageJobs>, RedisStateError> {
    let jobs = history.jobs(tenant, id).await?;
    if jobs.len() > 1 || history.job(tenant, jobs[0]).await?.is_some() {
        return Ok(Some(MessageJobs { message: id, jobs }));
    }
    let job = JobId::from_bytes(*id.as_bytes());
    let timeline = history.job(tenant, job).await?;
    Ok(timeline.map(|timeline| MessageJobs { message: timeline.message, jobs: vec![job] }))
}

/// An event of the first of `jobs` that still has a timeline.
async fn any_event(
    history: &History,
    tenant: &Tenant,
    jobs: &[JobId],
) -> Result<Option<api::v1::Event>, RedisStateError> {
    for job in jobs {
        if let Some(timeline) = history.job(tenant, *job).await? {
            let mut events = timeline.events.into_iter();
            return Ok(events.find_map(|event| api::v1::Event::decode(event).ok()));
        }
    }
    Ok(None)
}
