//! Finds schedules that are due but have not fired, and republishes them. A single nats-server that
//! had no room for a due job does not try again before a restart (2.15.1). If streams have
//! replicas, the leader hands over to another server, which does.

use std::time::Duration;

use async_nats::header::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_SCHEDULE};
use async_nats::jetstream::message::StreamMessage;
use async_nats::{HeaderMap, HeaderValue};
use futures_util::TryStreamExt as _;
use model::{Class, Clock as _, SystemClock, Timestamp};

use super::schedules::last;
use super::waiting::schedule_headers_of;
use crate::nats::commit::Entry;
use crate::{Lane, Publisher, QueueError, Stage};

/// How late nats-server may fire a schedule before it counts as overdue.
const GRACE: Duration = Duration::from_secs(10);
/// How many schedules are checked at once.
const CONCURRENCY: usize = 16;

impl Publisher {
    /// Republishes all overdue schedules, so that they fire, and returns their number. Use it only
    /// after the storage was full: it checks all waiting jobs.
    pub async fn republish_overdue(&self) -> Result<usize, QueueError> {
        let mut republished = 0;
        for lane in self.lanes.lanes() {
            if lane.stages().contains(&Stage::Deferred) {
                for class in Class::ALL {
                    republished += self.republish_overdue_in(lane, class).await?;
                }
            }
        }
        Ok(republished)
    }

    async fn republish_overdue_in(&self, lane: &Lane, class: Class) -> Result<usize, QueueError> {
        let stream = &self.deferred_stream(lane, class).await?;
        let now = SystemClock.now();
        let latest = now.checked_sub(GRACE).unwrap_or(now);
        let subjects = stream.info_with_subjects(lane.schedules(class)).await;
        let schedules = subjects.map_err(QueueError::from_request)?;
        let schedules = schedules.map_err(QueueError::from_request);
        let republishing = schedules.map_ok(|(subject, _)| async move {
            let message = last(stream, &subject).await?;
            let Some(overdue) = message.filter(|message| is_due(message, latest)) else {
                return Ok(0);
            };
            match self.republish(overdue, None).await {
                Err(error) if !error.is_transient() => {
                    // Continue with the other schedules.
                    tracing::warn!(subject, %error, "overdue schedule not republished, its mail stays in the queue");
                    Ok(0)
                }
                stored => stored,
            }
        });
        republishing
            .try_buffer_unordered(CONCURRENCY)
            .try_fold(0, |sum, republished| std::future::ready(Ok(sum + republished)))
            .await
    }

    /// Stores a schedule again, due at `at` if that is given. Returns 1, or 0 if the schedule has
    /// fired or changed in the meantime.
    pub(crate) async fn republish(
        &self,
        schedule: StreamMessage,
        at: Option<Timestamp>,
    ) -> Result<usize, QueueError> {
        let mut headers = schedule_headers_of(&schedule);
        if let Some(at) = at {
            headers.insert(NATS_SCHEDULE, format!("@at {at}"));
        }
        headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(schedule.sequence));
        let replacement =
            Entry { subject: schedule.subject.to_string(), headers, payload: schedule.payload };
        match self.publish_once(replacement).await {
            Ok(_) => Ok(1),
            Err(QueueError::Superseded) => Ok(0),
            Err(error) => Err(error),
        }
    }
}

/// Whether `message` is a schedule that is due at or before `latest`.
pub(crate) fn is_due(message: &StreamMessage, latest: Timestamp) -> bool {
    due_at(&message.headers).is_some_and(|time| time <= latest)
}

/// When a schedule with these headers fires.
pub(crate) fn due_at(headers: &HeaderMap) -> Option<Timestamp> {
    let time = headers.get(NATS_SCHEDULE)?;
    time.as_str().strip_prefix("@at ")?.parse().ok()
}
