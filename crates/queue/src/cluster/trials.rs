//! Sends a request that takes a while to one worker, and returns its answer. Uses core NATS, so nothing is stored.

use std::time::Duration;

use async_nats::{Message, Request, RequestErrorKind};
use bytes::Bytes;
use futures_util::StreamExt as _;

use crate::{Queue, QueueError};

/// The subject of the requests, and the queue group in which the workers share them.
const SUBJECT: &str = "trials";
/// How many requests a worker works on at once.
const CONCURRENCY: usize = 16;

impl Queue {
    /// Asks one of the workers. Returns `None` if none runs, or if it does not answer within `timeout`.
    pub async fn request_trial(
        &self,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Option<Bytes>, QueueError> {
        let request = Request::new().payload(request).timeout(Some(timeout));
        match self.client().send_request(SUBJECT, request).await {
            Ok(answer) => Ok(Some(answer.payload)),
            Err(error) => match error.kind() {
                RequestErrorKind::NoResponders | RequestErrorKind::TimedOut => Ok(None),
                _ => Err(QueueError::from_request(error)),
            },
        }
    }

    /// Answers this worker's share of the requests, until the connection is closed.
    pub async fn answer_trials<Answering: Future<Output = Bytes>>(
        &self,
        answer: impl Fn(Bytes) -> Answering,
    ) -> Result<(), QueueError> {
        let client = self.client();
        let requests = client.queue_subscribe(SUBJECT, SUBJECT.to_owned()).await;
        let reply = |request: Message| {
            let answering = answer(request.payload);
            async move {
                if let Some(inbox) = request.reply
                    && let Err(error) = client.publish(inbox, answering.await).await
                {
                    tracing::debug!(%error, "result of a trial not sent");
                }
            }
        };
        let requests = requests.map_err(QueueError::from_request)?;
        requests.for_each_concurrent(CONCURRENCY, reply).await;
        Ok(())
    }
}
