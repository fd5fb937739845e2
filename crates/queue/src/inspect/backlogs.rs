//! The number of waiting jobs in each lane. Ingest uses it to send a tenant's mail to an overflow lane in time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{self, stream::State};
use futures_util::future::join_all;
use model::Class;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::jobs::publish::jobs_per_message::JobsPerMessage;
use crate::{Lane, Publisher, QueueError, Stage};

/// How often each stream is polled, while it has jobs or somebody asks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The state of one stream of ready jobs.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    /// When the stream was polled.
    pub at: Instant,
    /// Jobs that wait, are in progress, or have just ended.
    pub jobs: u64,
    /// The total number of jobs that have left the stream.
    pub left: u64,
}

/// The ready jobs of each stream; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Backlogs {
    samples: Arc<RwLock<HashMap<String, Sample>>>,
    /// Wakes the polls of empty streams.
    asked: watch::Sender<()>,
}

/// The result of the latest poll of a stream.
#[derive(Debug, Clone, Copy)]
struct Sample {
    backlog: Backlog,
    /// The total number of NATS messages that have left the stream.
    left: u64,
}

impl Backlogs {
    /// Empty backlogs, and the task that polls all lanes except overflow lanes.
    pub(crate) fn follow(publisher: Publisher) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let backlogs = Self::default();
        let lanes = publisher.lanes().lanes().filter(|lane| !lane.is_overflow());
        let streams = lanes
            .flat_map(|lane| Class::ALL.map(|class| lane.stream(class, Stage::Ready)))
            .collect();
        (backlogs.clone(), backlogs.poll_all(publisher, streams))
    }

    /// The latest backlog of `lane`. `None` before the first successful poll.
    ///
    /// An empty stream is polled again only after this call. So the first answer after a quiet time is old.
    pub fn of(&self, lane: &Lane, class: Class) -> Option<Backlog> {
        self.asked.send_replace(());
        let samples = self.samples.read();
        let sample = samples.get(&lane.stream(class, Stage::Ready))?;
        Some(sample.backlog)
    }

    /// Polls each stream independently, so that an unavailable stream does not delay the others.
    async fn poll_all(self, publisher: Publisher, streams: Vec<String>) {
        join_all(streams.iter().map(|stream| self.poll(&publisher, stream))).await;
    }

    async fn poll(&self, publisher: &Publisher, stream: &str) {
        let Some(jobs_per_message) = publisher.jobs_per_message.get(stream) else {
            return;
        };
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut asked = self.asked.subscribe();
        loop {
            ticks.tick().await;
            match stream_state(&publisher.jetstream, stream).await {
                Ok(state) => {
                    self.set(stream, &state, jobs_per_message);
                    if state.messages == 0 {
                        // `self` has the sender, so this cannot fail.
                        let _ = asked.changed().await;
                    }
                }
                Err(error) => tracing::debug!(stream, %error, "backlog not known"),
            }
        }
    }

    /// Converts message counts to job counts. The current number of jobs per message is also
    /// assumed for the messages that have left since the previous poll.
    fn set(&self, stream: &str, state: &State, jobs_per_message: &JobsPerMessage) {
        let mut samples = self.samples.write();
        let left = state.last_sequence.saturating_sub(state.messages);
        let before = samples.get(stream);
        let since =
            jobs_per_message.jobs(left.saturating_sub(before.map_or(0, |sample| sample.left)));
        let backlog = Backlog {
            at: Instant::now(),
            jobs: jobs_per_message.jobs(state.messages),
            left: before.map_or(0, |sample| sample.backlog.left) + since,
        };
        samples.insert(stream.to_owned(), Sample { backlog, left });
    }
}

async fn stream_state(jetstream: &jetstream::Context, stream: &str) -> Result<State, QueueError> {
    let stream = jetstream.get_stream(stream).await.map_err(QueueError::from_request)?;
    Ok(stream.cached_info().state.clone())
}
