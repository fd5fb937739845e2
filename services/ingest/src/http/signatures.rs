//! Finds the API key of a request that is signed as for AWS (ADR 81).
//!
//! The signature covers the body, so the body comes before the proof. Until then it may be a stranger's: it is not
//! parsed, and it takes nothing of the memory that the tenant's other calls need.

use std::net::IpAddr;
use std::sync::Arc;

use access::keys::{Keys, SignedBy};
use access::memory::{Memory, Permit, or_busy};
use axum::body::{Body, HttpBody as _};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use dialects::Error;
use dialects::ses::Signature;
use http_body_util::BodyExt as _;
use model::Clock;
use tonic::Status;

use super::dialect::refused;
use crate::grpc::admission::{read_timeout, too_slow};
use crate::grpc::connections::Peer;

/// Checks signed requests.
pub(crate) struct Signatures {
    pub(crate) keys: Arc<Keys>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The maximum size of a call.
    pub(crate) max_bytes: usize,
}

/// A body with its memory, which is released when admission has taken the body over.
struct Charged {
    bytes: Vec<u8>,
    _permits: [Permit; 2],
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Signatures {
    /// Reads the body, checks the signature, and marks the request with its key.
    pub(super) async fn prove(&self, parts: &mut Parts, body: Body) -> Result<Bytes, Error> {
        let mut signature = Signature::of(parts, self.clock.now())?;
        let connection = parts.extensions.get::<Arc<Peer>>().zip(parts.extensions.get::<IpAddr>());
        let (peer, client) =
            connection.ok_or_else(|| refused(Status::internal("the call has no connection")))?;
        let _in_progress = peer.call();
        let key = self.keys.claimed_by(signature.access_key_id(), *client).map_err(refused)?;
        let declared = body.size_hint().exact();
        let limit = declared.map_or(self.max_bytes, |it| usize::try_from(it).unwrap_or(usize::MAX));
        if limit > self.max_bytes {
            return Err(too_large(self.max_bytes));
        }
        let permits = or_busy(self.memory.unproven(&key.tenant, limit)).await.map_err(refused)?;
        let reading = tokio::time::timeout(read_timeout(limit), read(body, limit, &mut signature));
        let bytes = reading.await.map_err(|_| refused(too_slow()))??;
        signature.verify(&self.keys.aws().map_err(refused)?.secret(&key.digest))?;
        parts.extensions.insert(SignedBy(key));
        Ok(Bytes::from_owner(Charged { bytes, _permits: permits }))
    }
}

/// Reads at most `limit` bytes. Hashes them as they arrive, so that a large body delays no other call.
async fn read(mut body: Body, limit: usize, signature: &mut Signature) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(limit);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| refused(Status::cancelled("the client aborted the call")))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > limit {
            return Err(too_large(limit));
        }
        signature.cover(&data);
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn too_large(limit: usize) -> Error {
    let problem = format!(
        "the call has more than this server's limit of {limit} bytes; send links instead of attachments, or raise \
         ingest.memory"
    );
    Error::new(StatusCode::PAYLOAD_TOO_LARGE, "CALL_TOO_LARGE", problem)
}
