//! Auto-pipelining: the send locks and completion records of many jobs share one request.
//!
//! A request costs Redis far more than its commands: a wakeup, a read, a write to its file and a reply. Every caller
//! still waits for its own reply, so no guarantee changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use redis::{FromRedisValue, Pipeline, Value};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Link;
use crate::{History, RedisStateError};

/// A pipeline is sent when it has this many requests, or when the first has waited this long.
const MAX_REQUESTS: usize = 16;
const LINGER: Duration = Duration::from_millis(10);

type Request = (Pipeline, oneshot::Sender<Value>);

/// The requests that wait for the next pipeline.
#[derive(Default)]
pub(super) struct AutoPipeline {
    is_on: AtomicBool,
    /// The pipeline's number, and its requests.
    next: Mutex<(u64, Vec<Request>)>,
}

impl AutoPipeline {
    /// Adds `request`. Returns the number of its pipeline, and whether that is full.
    fn push(&self, request: Request) -> (u64, bool) {
        let (number, requests) = &mut *self.next.lock();
        requests.push(request);
        (*number, requests.len() >= MAX_REQUESTS)
    }

    /// The requests of this pipeline, unless another caller has taken them.
    fn take(&self, pipeline: u64) -> Option<Vec<Request>> {
        let (number, requests) = &mut *self.next.lock();
        (*number == pipeline).then(|| {
            *number += 1;
            std::mem::take(requests)
        })
    }
}

impl History {
    /// Lets send locks and completion records wait up to 10 ms for others, while `is_on`. That costs no throughput if
    /// jobs queue for the CPU anyway.
    pub fn set_auto_pipelining(&self, is_on: bool) {
        self.inner.link.auto_pipeline.is_on.store(is_on, Ordering::Relaxed);
    }
}

impl Link {
    /// Like [`Self::run`], in one transaction with other callers' commands. `commands` must ignore no reply, and must
    /// be safe to repeat: if the transaction fails or is cancelled, each caller runs its own again.
    pub(crate) async fn run_pipelined<T: FromRedisValue>(
        &self,
        commands: &Pipeline,
    ) -> Result<T, RedisStateError> {
        if self.auto_pipeline.is_on.load(Ordering::Relaxed)
            && let Some(replies) = Box::pin(self.join_pipeline(commands.clone())).await
        {
            return T::from_redis_value(replies)
                .map_err(|error| RedisStateError::Failed(error.into()));
        }
        self.run(commands).await
    }

    async fn join_pipeline(&self, commands: Pipeline) -> Option<Value> {
        let (sender, mut replies) = oneshot::channel();
        let (number, is_full) = self.auto_pipeline.push((commands, sender));
        if !is_full && let Ok(replies) = timeout(LINGER, &mut replies).await {
            return replies.ok();
        }
        if let Some(requests) = self.auto_pipeline.take(number) {
            self.send_together(requests).await;
        }
        replies.await.ok()
    }

    async fn send_together(&self, mut requests: Vec<Request>) {
        // A lock that is taken for a caller that has gone would never be released.
        requests.retain(|(_, sender)| !sender.is_closed());
        let mut all = redis::pipe();
        for command in requests.iter().flat_map(|(commands, _)| commands.cmd_iter()) {
            all.add_command(command.clone());
        }
        let Ok(replies) = self.run::<Vec<Value>>(all.atomic()).await else {
            return;
        };
        let mut replies = replies.into_iter();
        for (commands, sender) in requests {
            // The caller may have stopped waiting.
            let _ = sender.send(Value::Array(replies.by_ref().take(commands.len()).collect()));
        }
    }
}
