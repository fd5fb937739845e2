//! Scatter-gather: broadcasts a request to all workers and collects their responses.
//!
//! Uses core NATS, so nothing is stored and only running workers respond. Each response lists the
//! live workers that its sender knows, which tells the caller which responses are missing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_nats::{Client, HeaderMap, Message, StatusCode};
use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::time::{Instant, timeout_at};

use crate::{Members, Queue, QueueError};

/// The subject of the questions.
const SUBJECT: &str = "workers";
/// How long to wait for a busy or dead worker. Most answer in a few milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The headers of a response: the worker's id, the live workers that it knows, and the number of
/// parts.
const WORKER: &str = "Postrider-Worker";
const ALIVE: &str = "Postrider-Workers";
const PARTS: &str = "Postrider-Parts";

/// The workers' responses to one broadcast request.
#[derive(Debug, Default)]
pub struct Answers {
    /// The response payloads. One response may have several parts.
    pub parts: Vec<Bytes>,
    /// The number of workers whose response is complete.
    pub workers: usize,
    /// The number of live workers that did not respond. If none responded, the number is unknown
    /// and this is 1.
    pub silent: usize,
}

impl Queue {
    /// Broadcasts `question` to all running workers and collects their responses.
    pub async fn query_workers(&self, question: Bytes) -> Result<Answers, QueueError> {
        let client = self.client();
        let inbox = client.new_inbox();
        let answers = client.subscribe(inbox.clone()).await;
        let mut answers = answers.map_err(QueueError::from_request)?;
        let asked = client.publish_with_reply(SUBJECT, inbox, question).await;
        asked.map_err(QueueError::from_request)?;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let mut collector = Collector::default();
        while !collector.is_complete()
            && let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await
        {
            if answer.status == Some(StatusCode::NO_RESPONDERS) {
                return Ok(Answers::default());
            }
            collector.add(answer);
        }
        Ok(collector.into_answers())
    }

    /// Serves broadcast requests under this worker's id until the connection is closed.
    pub async fn serve_queries<Answering>(
        &self,
        members: Arc<Members>,
        answer: impl Fn(Bytes) -> Answering,
    ) -> Result<(), QueueError>
    where
        Answering: Future<Output = Vec<Bytes>>,
    {
        let client = self.client();
        let questions = client.subscribe(SUBJECT).await;
        let mut questions = questions.map_err(QueueError::from_request)?;
        while let Some(question) = questions.next().await {
            let parts = answer(question.payload).await;
            if let Some(inbox) = question.reply
                && let Err(error) = reply(client, inbox, &members, parts).await
            {
                tracing::debug!(%error, "response to a query not sent");
            }
        }
        Ok(())
    }
}

async fn reply(
    client: &Client,
    inbox: async_nats::Subject,
    members: &Members,
    mut parts: Vec<Bytes>,
) -> Result<(), QueueError> {
    if parts.is_empty() {
        parts.push(Bytes::new());
    }
    let alive: Vec<String> = members.alive().borrow().iter().cloned().collect();
    let mut headers = HeaderMap::new();
    headers.insert(WORKER, members.own_id());
    headers.insert(ALIVE, alive.join(" "));
    headers.insert(PARTS, parts.len().to_string());
    for part in parts {
        let sent = client.publish_with_headers(inbox.clone(), headers.clone(), part);
        sent.await.map_err(QueueError::from_request)?;
    }
    Ok(())
}

/// Collects the responses, and tracks which are missing.
#[derive(Debug, Default)]
struct Collector {
    parts: Vec<Bytes>,
    /// The number of outstanding response parts for each worker.
    missing: HashMap<String, usize>,
    alive: BTreeSet<String>,
}

impl Collector {
    fn add(&mut self, answer: Message) {
        let headers = answer.headers.unwrap_or_default();
        let header = |name| headers.get(name).map(|value| value.as_str());
        let (Some(worker), Some(parts)) = (header(WORKER), header(PARTS)) else {
            return;
        };
        let parts = parts.parse().unwrap_or(1);
        let missing = self.missing.entry(worker.to_owned()).or_insert(parts);
        *missing = missing.saturating_sub(1);
        let alive = header(ALIVE).unwrap_or_default().split_whitespace();
        self.alive.extend(alive.map(str::to_owned));
        self.parts.push(answer.payload);
    }

    fn has_all_of(&self, worker: &String) -> bool {
        self.missing.get(worker) == Some(&0)
    }

    fn is_complete(&self) -> bool {
        let mut known = self.alive.iter().chain(self.missing.keys());
        !self.missing.is_empty() && known.all(|worker| self.has_all_of(worker))
    }

    fn into_answers(self) -> Answers {
        let known: BTreeSet<&String> = self.alive.iter().chain(self.missing.keys()).collect();
        let workers = known.iter().filter(|worker| self.has_all_of(worker));
        let workers = workers.count();
        Answers { workers, silent: known.len().max(1) - workers, parts: self.parts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(worker: &str, alive: &str, parts: usize) -> Message {
        let mut headers = HeaderMap::new();
        headers.insert(WORKER, worker);
        headers.insert(ALIVE, alive);
        headers.insert(PARTS, parts.to_string());
        Message {
            subject: "inbox".into(),
            reply: None,
            payload: Bytes::from_static(b"part"),
            headers: Some(headers),
            status: None,
            description: None,
            length: 0,
        }
    }

    #[test]
    fn no_answer_counts_as_one_silent_worker() {
        let answers = Collector::default().into_answers();
        assert_eq!((answers.workers, answers.silent), (0, 1));
    }

    #[test]
    fn every_live_worker_is_waited_for() {
        let mut collector = Collector::default();
        assert!(!collector.is_complete());
        collector.add(answer("a", "a b", 2));
        collector.add(answer("b", "a b", 1));
        assert!(!collector.is_complete(), "a part of a is missing");
        collector.add(answer("a", "a b", 2));
        assert!(collector.is_complete());
        // The others do not know c yet, and d does not respond.
        collector.add(answer("c", "a b c d", 1));
        assert!(!collector.is_complete());
        let answers = collector.into_answers();
        assert_eq!((answers.workers, answers.silent, answers.parts.len()), (3, 1, 4));
    }
}
