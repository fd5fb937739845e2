//! Serves a request to another vendor's API as the gRPC call that its dialect names (ADR 81).
//!
//! Invariant: every answer has the vendor's shape, also if admission refuses the call.

use std::sync::Arc;

use access::refusal::violations::status;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header;
use axum::response::Response;
use bytes::Bytes;
use dialects::{Batch, Call, Dialect, Error};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;
use uuid::Uuid;

use super::answer::Answers;
use super::request::address_to;
use super::{Signatures, call};
use crate::grpc::admission::{Framing, JsonBody};
use crate::grpc::connections::Peer;
use crate::grpc::submission::CheckFirst;

pub(super) async fn serve(
    dialect: Dialect,
    grpc: Router,
    signatures: &Signatures,
    request: Request,
) -> Response {
    let id = Uuid::now_v7().to_string();
    let peer = request.extensions().get::<Arc<Peer>>().cloned();
    let answered = match to_grpc(dialect, signatures, request).await {
        Ok((translation, request)) => answer(&translation, call(grpc, request).await, &id).await,
        Err(error) => {
            // Admission has not seen this request, so it has not charged the connection for it.
            peer.inspect(|peer| peer.was_refused());
            Err(error)
        }
    };
    answered.unwrap_or_else(|error| dialect.refuse(&error, &id).map(Body::from))
}

/// Builds the gRPC call. Only a signed body is read here: admission reads all others.
async fn to_grpc(
    dialect: Dialect,
    signatures: &Signatures,
    request: Request,
) -> Result<(Arc<Call>, Request), Error> {
    let (mut parts, mut body) = request.into_parts();
    let mut signed = Bytes::new();
    if dialect.is_signed() {
        signed = signatures.prove(&mut parts, body).await?;
        body = signed.clone().into();
    }
    let translation = Arc::new(dialect.translate(&parts, &signed, signatures.max_bytes)?);
    let key = dialect.authorization(&parts.headers)?;
    address_to(&mut parts, translation.rpc());
    parts.headers.remove(header::AUTHORIZATION);
    parts.headers.extend(key.map(|key| (header::AUTHORIZATION, key)));
    if translation.batch() == Batch::AllOrNothing {
        parts.extensions.insert(CheckFirst);
    }
    let (weighing, converting) = (Arc::clone(&translation), Arc::clone(&translation));
    parts.extensions.insert(JsonBody {
        framing: Framing::Whole,
        weigh: Arc::new(move |body: &Bytes| weighing.weigh(body)),
        convert: Arc::new(move |body: Bytes, _, frame: &mut Vec<u8>| {
            let converted = converting.request(&body, frame);
            converted.map_err(|error| status(Code::InvalidArgument, &error.reason, &error.message))
        }),
    });
    Ok((translation, Request::from_parts(parts, body)))
}

async fn answer(translation: &Call, answer: Response, id: &str) -> Result<Response, Error> {
    let mut answers = Answers::of(answer).map_err(refused)?;
    let message = answers.merged().await.map_err(refused)?;
    Ok(translation.answer(message, id)?.map(|text| answers.into_text(text)))
}

pub(super) fn refused(status: impl Into<Status>) -> Error {
    let status = status.into();
    let details = status.get_error_details();
    let reason = details.error_info().map_or("INTERNAL", |info| &info.reason);
    Error {
        retry_after: details.retry_info().and_then(|info| info.retry_delay),
        ..Error::new(api::http_status(status.code(), reason), reason, status.message())
    }
}
