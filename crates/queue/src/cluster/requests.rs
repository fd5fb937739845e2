//! Sends a request that takes a while to one process, and returns its answer. Uses core NATS, so nothing is stored.

use std::time::Duration;

use async_nats::{Client, RequestErrorKind, Subject};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use crate::{Queue, QueueError};

/// The work that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// A worker tries a source.
    SourceTrial,
    /// The events service sends a test request to a webhook.
    WebhookTest,
    /// Control returns the list of problems, for `doctor`.
    Problems,
}

impl Topic {
    /// The subject of the requests, and the queue group in which processes share them.
    fn subject(self) -> &'static str {
        match self {
            Self::SourceTrial => "trials",
            Self::WebhookTest => "webhooks.test",
            Self::Problems => "problems.list",
        }
    }
}

/// A request that this process is to answer.
#[derive(Debug)]
pub struct Request {
    /// The bytes that the other process has sent.
    pub payload: Bytes,
    client: Client,
    inbox: Option<Subject>,
}

impl Request {
    /// Sends the result to the process that asked.
    pub async fn answer(self, result: Bytes) {
        if let Some(inbox) = self.inbox
            && let Err(error) = self.client.publish(inbox, result).await
        {
            tracing::debug!(%error, "answer to a request not sent");
        }
    }
}

impl Queue {
    /// Asks one of the processes that answer `topic`, and waits up to `timeout`. Returns `None` if none runs.
    pub async fn request(
        &self,
        topic: Topic,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Option<Bytes>, QueueError> {
        let request = async_nats::Request::new().payload(payload).timeout(Some(timeout));
        match self.client().send_request(topic.subject(), request).await {
            Ok(answer) => Ok(Some(answer.payload)),
            Err(error) if error.kind() == RequestErrorKind::NoResponders => Ok(None),
            Err(error) => Err(QueueError::from_request(error)),
        }
    }

    /// This process's share of the requests about `topic`, until the connection is closed.
    pub async fn requests(
        &self,
        topic: Topic,
    ) -> Result<impl Stream<Item = Request> + Send + use<>, QueueError> {
        let client = self.client().clone();
        let requests = client.queue_subscribe(topic.subject(), topic.subject().to_owned()).await;
        let requests = requests.map_err(QueueError::from_request)?;
        Ok(requests.map(move |message| Request {
            payload: message.payload,
            client: client.clone(),
            inbox: message.reply,
        }))
    }
}
