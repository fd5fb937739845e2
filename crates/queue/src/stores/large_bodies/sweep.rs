//! Removes large bodies that no job in the queue names. A crash leaves such bodies behind, and so did earlier
//! versions.
//!
//! Jobs move during a scan. A job is always stored in its new place before it leaves the old one: later in the same
//! stream, or in a stream of deferred jobs. So a scan in that order finds it. A second scan covers the rare
//! exceptions: a replica that lags, or a job that changes its lane.

use std::collections::HashSet;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{Body, Job, MessageId, Timestamp};

use super::LargeBodies;
use crate::QueueError;
use crate::inspect::selected::{PAGE_SIZE, jobs_of};
use crate::lanes::lane::INDEX;
use crate::nats::browse::browse;

const SCANS: usize = 2;
/// The prefixes of the streams of jobs, in the order in which jobs move.
const JOB_STREAMS: [&str; 4] = ["T-", "B-", "DT-", "DB-"];

impl LargeBodies {
    /// Removes the bodies that were stored before `before` and that no job names. Returns their number.
    ///
    /// The calls that stored these bodies must have ended. If there are such bodies, this reads the
    /// whole queue. If `decode` cannot read a job, it fails and removes nothing.
    pub async fn sweep(
        &self,
        before: Timestamp,
        decode: fn(Bytes) -> Option<Job>,
    ) -> Result<usize, QueueError> {
        let recorded = self.bodies_of("*").await?;
        let mut unused = HashSet::from_iter(self.objects.names().await?);
        unused.extend(recorded.iter().map(|body| body.name.clone()));
        unused.retain(|name: &String| stored_at(name).is_some_and(|at| at < before));
        for _ in 0..SCANS {
            for stream in self.job_streams().await? {
                self.scan(&stream, &mut unused, decode).await?;
            }
        }
        let count = unused.len();
        for body in &recorded {
            if unused.remove(&body.name) {
                self.remove(body).await?;
            }
        }
        for name in &unused {
            self.objects.remove(name).await?;
        }
        Ok(count)
    }

    /// Asks the servers, because other processes may be configured with more lanes.
    async fn job_streams(&self) -> Result<Vec<String>, QueueError> {
        let names = self.jetstream.stream_names().try_collect().await;
        let names: Vec<String> = names.map_err(QueueError::from_request)?;
        let of_kind = |prefix| names.iter().filter(move |name| name.starts_with(prefix));
        Ok(JOB_STREAMS.into_iter().flat_map(of_kind).cloned().collect())
    }

    /// Takes the bodies that the jobs in `stream` name out of `unused`.
    async fn scan(
        &self,
        stream: &str,
        unused: &mut HashSet<String>,
        decode: fn(Bytes) -> Option<Job>,
    ) -> Result<(), QueueError> {
        let mut from = 1;
        while !unused.is_empty() {
            // Only an empty page ends the scan, because a job may move while a page is read.
            let (page, _) = browse(&self.jetstream, stream, ">", from, PAGE_SIZE).await?;
            let Some(last) = page.last() else { break };
            from = last.sequence + 1;
            let messages =
                page.iter().filter(|message| message.subject.split('.').next() != Some(INDEX));
            for (_, job) in messages.flat_map(jobs_of) {
                let unreadable =
                    || QueueError::from_request(format!("{stream} has an unreadable job"));
                if let Body::Blob(name) = decode(job).ok_or_else(unreadable)?.body {
                    unused.remove(&name);
                }
            }
        }
        Ok(())
    }
}

/// When the body with this name was stored.
fn stored_at(name: &str) -> Option<Timestamp> {
    let (_, unique) = name.rsplit_once('/')?;
    unique.parse::<MessageId>().ok()?.made_at()
}
