//! Reads timelines and the jobs of a message.

use bytes::Bytes;
use model::{JobId, MessageId, Tenant};
use redis::{FromRedisValue, Value};

use super::encoding::{self, Fields, StoredEvent};
use super::{MAX_JOBS_PER_MESSAGE, Timeline, early};
use crate::{History, RedisStateError};

impl History {
    /// The timeline of `job`. None: it is unknown, has expired, or belongs to another tenant.
    pub async fn job(
        &self,
        tenant: &Tenant,
        job: JobId,
    ) -> Result<Option<Timeline>, RedisStateError> {
        let mut found = self.timelines(tenant, &[job]).await?;
        Ok(found.pop().map(|(_, timeline)| timeline))
    }

    /// The jobs of `message`: the first job, whether it is known or not, and at most 1,000 others in the order of
    /// acceptance.
    pub async fn jobs(
        &self,
        tenant: &Tenant,
        message: MessageId,
    ) -> Result<Vec<JobId>, RedisStateError> {
        let mut read = redis::pipe();
        read.cmd("ZRANGE")
            .arg(self.inner.keys.message(tenant, message))
            .arg(0)
            .arg(MAX_JOBS_PER_MESSAGE - 1);
        let (members,): (Vec<String>,) = self.inner.link.run(&read).await?;
        let mut jobs = vec![message.first_job_id()];
        for member in &members {
            jobs.push(encoding::job_id(member)?);
        }
        Ok(jobs)
    }

    /// The timelines of those `jobs` that still have one. Request only a few at a time: one may
    /// have 400 KiB.
    pub async fn timelines(
        &self,
        tenant: &Tenant,
        jobs: &[JobId],
    ) -> Result<Vec<(JobId, Timeline)>, RedisStateError> {
        let mut stored = self.stored_timelines(tenant, jobs).await?;
        stored.retain(|(_, timeline)| !self.is_erased(timeline));
        Ok(stored)
    }

    /// Like [`timelines`](Self::timelines), including those that are erased.
    pub(super) async fn stored_timelines(
        &self,
        tenant: &Tenant,
        jobs: &[JobId],
    ) -> Result<Vec<(JobId, Timeline)>, RedisStateError> {
        let keys = &self.inner.keys;
        let mut read = redis::pipe();
        for job in jobs {
            read.get(keys.early_events(tenant, *job));
            read.hgetall(keys.job(tenant, *job));
        }
        let all: Vec<Value> = self.inner.link.run(&read).await?;
        let decoded = jobs.iter().zip(all.as_chunks().0).map(|(job, [packed, hash])| {
            let mut fields: Fields = parse(hash)?;
            if let Some(packed) = parse::<Option<Bytes>>(packed)? {
                fields.extend(early::unpack(tenant, *job, &packed)?);
            }
            let timeline = encoding::timeline(fields)?;
            Ok(timeline.map(|timeline| (*job, timeline)))
        });
        decoded.filter_map(Result::transpose).collect()
    }

    /// Reads the events in the hash at `key` with their field names, for trimming.
    pub(super) async fn stored(
        &self,
        key: &str,
    ) -> Result<Option<(MessageId, Vec<StoredEvent>)>, RedisStateError> {
        let mut read = redis::pipe();
        read.cmd("HGETALL").arg(key);
        let (fields,): (Fields,) = self.inner.link.run(&read).await?;
        encoding::decode(fields)
    }
}

fn parse<T: FromRedisValue>(reply: &Value) -> Result<T, RedisStateError> {
    T::from_redis_value_ref(reply).map_err(|error| RedisStateError::Failed(error.into()))
}
