//! Reads the results of submitted mail for vendors whose responses have no list of recipients.
//!
//! A suppressed recipient is a success, and then an event. An invalid one is left out with a warning and an event, if
//! others get the mail. Any other error for a recipient fails the request.

use api::v1::submit_result::Outcome;
use api::v1::{SubmitBatchResponse, SubmitResponse, SubmitResult};
use http::Response;

use crate::call::{add_header, internal};
use crate::error::{FieldNames, INVALID_FIELD, quoted};
use crate::{ApiResponse, Error};

/// The header for each warning of our API. The vendors' responses have no field for them.
const WARNING: &str = "postrider-warning";
const MAX_WARNINGS: usize = 3;
/// The reason of our API for a suppressed recipient.
pub(crate) const SUPPRESSED: &str = "SUPPRESSED";

/// The response for one message, unless it is rejected as a whole.
pub(crate) fn answered(result: SubmitResult) -> Result<SubmitResponse, Error> {
    match result.outcome.ok_or_else(|| internal("a message has no result"))? {
        Outcome::Accepted(accepted) => Ok(accepted),
        Outcome::Refused(error) => Err(error.into()),
    }
}

/// The response for one message, if all its valid recipients are accepted.
pub(crate) fn accepted(result: SubmitResult, names: FieldNames) -> Result<SubmitResponse, Error> {
    let mut accepted = answered(result)?;
    let errors = accepted.recipients.iter().filter_map(|one| Some((one, one.error.clone()?)));
    let errors = errors.filter(|(_, error)| error.reason != SUPPRESSED);
    let errors = errors.map(|(one, error)| (&one.recipient, Error::from(error)));
    let (invalid, errors): (Vec<_>, Vec<_>) =
        errors.partition(|(_, error)| error.reason == INVALID_FIELD);
    if let Some((first, error)) = invalid.first() {
        let problem = format!("{}: {}", quoted(first), error.message_with(names));
        accepted.warnings.insert(0, left_out(invalid.len(), "recipients", &problem));
    }
    // A client must learn that a retry can help.
    let Some((recipient, error)) = errors.iter().min_by_key(|(_, error)| !is_temporary(error))
    else {
        return Ok(accepted);
    };
    let message = format!(
        "{} of {} recipients were refused, and the others were accepted as message {}. A retry without an idempotency \
         key sends them the mail again. {}: {}",
        errors.len(),
        accepted.recipients.len(),
        accepted.message_id,
        quoted(recipient),
        error.message
    );
    Err(Error { message, ..error.clone() })
}

/// The responses for all messages, if all are accepted. There is at least one. Each result has its number in the request.
fn all_accepted(
    results: Vec<(u32, SubmitResult)>,
    names: FieldNames,
) -> Result<Vec<SubmitResponse>, Error> {
    let mut sent = Vec::new();
    let mut errors = Vec::new();
    for (number, result) in results {
        match accepted(result, names) {
            Ok(one) => sent.push(one),
            Err(error) => errors.push((number, error)),
        }
    }
    match errors.iter().min_by_key(|(_, error)| !is_temporary(error)) {
        None if sent.is_empty() => Err(internal("the call has no result")),
        None => Ok(sent),
        Some((_, error)) if sent.is_empty() => Err(error.clone()),
        Some((_, error)) => {
            let numbers = Vec::from_iter(errors.iter().map(|(number, _)| u32::to_string(number)));
            let message = format!(
                "{}; the messages with the numbers {} were refused, and the other {} were accepted",
                error.message,
                numbers.join(", "),
                sent.len()
            );
            Err(Error { message, ..error.clone() })
        }
    }
}

/// Returns the `response` for the first message, if all valid ones are accepted. Warnings use the vendor's field `names`.
pub(crate) fn answer(
    batch: SubmitBatchResponse,
    names: FieldNames,
    response: impl FnOnce(&SubmitResponse) -> Response<String>,
) -> Result<ApiResponse, Error> {
    let problem = |result: &SubmitResult| match &result.outcome {
        Some(Outcome::Refused(error)) if error.reason == INVALID_FIELD => {
            Some(Error::from(error.clone()).message_with(names))
        }
        Some(_) | None => None,
    };
    let problems = Vec::from_iter(batch.results.iter().filter_map(problem));
    let mut results = Vec::from_iter((1..).zip(batch.results));
    if problems.len() < results.len() {
        results.retain(|(_, result)| problem(result).is_none());
    }
    let mut sent = all_accepted(results, names)?;
    if let Some(first) = problems.first() {
        sent[0].warnings.insert(0, left_out(problems.len(), "messages", first));
    }
    Ok(with_warnings(response(&sent[0]), &sent))
}

/// Adds the first warnings about the messages that were `sent`.
pub(crate) fn with_warnings(
    mut response: Response<String>,
    sent: &[SubmitResponse],
) -> ApiResponse {
    for warning in sent.iter().flat_map(|one| &one.warnings).take(MAX_WARNINGS) {
        let ascii = warning.replace(|c: char| !matches!(c, ' '..='~'), "?");
        add_header(&mut response, WARNING, &ascii);
    }
    ApiResponse::Done(response)
}

/// The warning about invalid recipients or messages.
fn left_out(count: usize, what: &str, first: &str) -> String {
    format!("invalid {what} were left out: {count}; the first is {first:.300}")
}

fn is_temporary(error: &Error) -> bool {
    error.status.is_server_error() || error.status == http::StatusCode::TOO_MANY_REQUESTS
}
