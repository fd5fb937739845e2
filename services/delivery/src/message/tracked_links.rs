//! Puts the recipient's token into the tracked links that ingest has written.

use bytes::Bytes;
use model::{Job, RecipientKey, Tenant};
use tokens::{Keys, Purpose, Token};

/// The job's own copy of `body`. It has the same size. `alias` stands for the job's tenant.
pub(crate) fn with_token(body: Bytes, job: &Job, alias: &Tenant, keys: &Keys) -> Bytes {
    let due_at = job.send_at.unwrap_or(job.accepted_at);
    let token = Token::new(alias, job.id, RecipientKey::of(&job.recipient), due_at);
    // Copies only if the bytes are shared.
    let mut body = Vec::from(body);
    tracking::fill(&mut body, &token.mint(Purpose::Tracking, keys));
    body.into()
}
