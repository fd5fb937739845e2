//! A client that retries unanswered calls with the same idempotency key, as the API requires.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::{SubmitRequest, SubmitResponse};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::{Api, PATIENCE, letter};

/// Calls in flight at once.
const IN_FLIGHT: usize = 32;
/// The timeout of one call, after which the client retries.
const CALL: Duration = Duration::from_secs(10);
/// Between one call and the next.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// A message with an idempotency key.
pub fn keyed(to: &str, key: &str) -> SubmitRequest {
    SubmitRequest { idempotency_key: key.into(), ..letter(to) }
}

/// The final response to a retried call.
#[derive(Debug)]
pub struct Answered {
    /// The answer.
    pub response: SubmitResponse,
    /// How many calls it took.
    pub calls: usize,
}

/// Submits all `requests` concurrently, retries each until it is accepted, and calls `answered` for
/// each.
pub async fn submit_stubbornly(
    api: &Api,
    requests: impl IntoIterator<Item = SubmitRequest>,
    mut answered: impl FnMut(Answered),
) -> anyhow::Result<()> {
    let calls = requests.into_iter().map(|request| until_accepted(api, request));
    let mut answers = stream::iter(calls).buffer_unordered(IN_FLIGHT);
    while let Some(answer) = answers.try_next().await? {
        answered(answer);
    }
    Ok(())
}

async fn until_accepted(api: &Api, request: SubmitRequest) -> anyhow::Result<Answered> {
    let deadline = Instant::now() + PATIENCE;
    for calls in 1.. {
        let refused = match tokio::time::timeout(CALL, api.submit(request.clone())).await {
            Ok(Ok(response)) => return Ok(Answered { response, calls }),
            Ok(Err(refused)) => refused,
            Err(_) => Status::deadline_exceeded("no answer"),
        };
        if !is_worth_another_call(&refused) || Instant::now() > deadline {
            return Err(refused).with_context(|| format!("submit, call {calls}"));
        }
        ensure!(!request.idempotency_key.is_empty(), "a call without a key cannot be repeated");
        tokio::time::sleep(PAUSE).await;
    }
    unreachable!("the loop above ends by returning")
}

/// Whether the server was unreachable, was killed during the call, or asked for a retry.
pub(crate) fn is_worth_another_call(refused: &Status) -> bool {
    matches!(
        refused.code(),
        Code::Unavailable
            | Code::ResourceExhausted
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Internal
            | Code::Unknown
    )
}
