//! A streaming client. When a stream ends, it resends unanswered messages on a new stream, with the
//! same idempotency keys.

use std::collections::BTreeMap;

use anyhow::ensure;
use api::v1::submit_result::Outcome;
use api::v1::{SubmitRequest, SubmitResponse, SubmitStreamRequest};
use futures_util::stream;
use tokio::time::Instant;
use tonic::Status;

use super::stubborn::{PAUSE, is_worth_another_call};
use crate::{Api, PATIENCE};

/// The unanswered requests, by reference.
type Open = BTreeMap<String, SubmitRequest>;

/// Submits all `requests`, calls `accepted` for each response, and returns the number of streams
/// used.
pub async fn stream_stubbornly(
    api: &Api,
    requests: impl IntoIterator<Item = SubmitRequest>,
    mut accepted: impl FnMut(SubmitResponse),
) -> anyhow::Result<usize> {
    let named = |request: SubmitRequest| (request.idempotency_key.clone(), request);
    let mut open: Open = requests.into_iter().map(named).collect();
    let mut streams = 0;
    let mut heard = Instant::now();
    while !open.is_empty() {
        streams += 1;
        let before = open.len();
        if let Err(ended) = stream_once(api, &mut open, &mut accepted).await {
            ensure!(is_worth_another_call(&ended), "stream {streams}: {ended}");
        }
        if open.len() < before {
            heard = Instant::now();
        }
        ensure!(heard.elapsed() < PATIENCE, "{} messages unanswered", open.len());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(streams)
}

/// Sends all unanswered requests over one stream, until it ends.
async fn stream_once(
    api: &Api,
    open: &mut Open,
    accepted: &mut impl FnMut(SubmitResponse),
) -> Result<(), Status> {
    let requests: Vec<SubmitStreamRequest> = open
        .iter()
        .map(|(reference, message)| SubmitStreamRequest {
            reference: reference.clone(),
            message: Some(message.clone()),
        })
        .collect();
    let mut submission = api.submission();
    let answers = submission.submit_stream(stream::iter(requests)).await?;
    let mut answers = answers.into_inner();
    while let Some(answer) = answers.message().await? {
        // A refused request stays open for a retry. Tests submit nothing that is refused
        // permanently.
        if let Some(Outcome::Accepted(response)) = answer.result.and_then(|result| result.outcome) {
            open.remove(&answer.reference);
            accepted(response);
        }
    }
    Ok(())
}
