//! Asks one process of the events service to send a test request. The question is not stored.

use std::time::Duration;

use async_nats::{Client, Request, RequestErrorKind, Subject};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use crate::{Queue, QueueError};

const SUBJECT: &str = "webhooks.test";
/// Longer than the longest timeout of a request to an endpoint.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(35);

/// A test that was asked for.
#[derive(Debug)]
pub struct WebhookTest {
    /// The record of the webhook.
    pub webhook: Bytes,
    client: Client,
    inbox: Option<Subject>,
}

impl WebhookTest {
    /// Sends the result to the process that asked.
    pub async fn answer(self, result: Bytes) {
        if let Some(inbox) = self.inbox
            && let Err(error) = self.client.publish(inbox, result).await
        {
            tracing::debug!(%error, "result of a webhook test not sent");
        }
    }
}

impl Queue {
    /// Has the webhook with this record tested, and returns the result. `None`: no events service is running.
    pub async fn test_webhook(&self, webhook: Bytes) -> Result<Option<Bytes>, QueueError> {
        let request = Request::new().payload(webhook).timeout(Some(ANSWER_TIMEOUT));
        match self.client().send_request(SUBJECT, request).await {
            Ok(answer) => Ok(Some(answer.payload)),
            Err(error) if error.kind() == RequestErrorKind::NoResponders => Ok(None),
            Err(error) => Err(QueueError::from_request(error)),
        }
    }

    /// The tests that this process is to run. Each goes to one process.
    pub async fn webhook_tests(
        &self,
    ) -> Result<impl Stream<Item = WebhookTest> + Send + use<>, QueueError> {
        let client = self.client().clone();
        let questions = client.queue_subscribe(SUBJECT, "events".to_owned()).await;
        let questions = questions.map_err(QueueError::from_request)?;
        Ok(questions.map(move |question| WebhookTest {
            webhook: question.payload,
            client: client.clone(),
            inbox: question.reply,
        }))
    }
}
