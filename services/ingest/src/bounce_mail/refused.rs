//! Recipients that were refused while others of their message were accepted.
//!
//! SMTP has one answer for all of them. It names those that were refused, and few programs read what stands behind a 250.

use api::v1::SubmittedRecipient;
use bytes::Bytes;
use model::{Body, Event, EventKind, Failure, Packing};

use crate::accept::Acceptor;
use crate::draft::{Draft, StoredContent};
use crate::origin::Origin;
use crate::refusal::Reason;

impl Acceptor {
    /// Notes what the sender of `draft` is to be told of its `recipients`, in their order. Where that fails the answer still tells.
    pub(crate) async fn note_refused(
        &self,
        draft: &Draft,
        origin: &Origin,
        recipients: &[SubmittedRecipient],
    ) {
        let Some(received) = origin.received().filter(|_| draft.tells_sender) else {
            return;
        };
        let errors = recipients.iter().map(|one| one.error.as_ref());
        let refused = draft.recipients.iter().zip(errors);
        let refused = refused.filter_map(|(recipient, error)| Some((recipient, error?)));
        let refused = refused.filter(|(_, error)| error.reason == Reason::Suppressed.name());
        let refused: Vec<_> = refused.collect();
        if refused.len() == recipients.len() {
            return;
        }
        let Some((first, _)) = refused.first() else {
            return;
        };
        let nowhere = StoredContent {
            body: Body::Inline(Bytes::new()),
            packing: Packing::Plain,
        };
        // One for all: it takes a checksum over the whole content, which for a thousand recipients would hold up other calls.
        let job = draft.job(first, &nowhere);
        for (recipient, error) in refused {
            let event = Event {
                job_id: draft.job_id(recipient),
                recipient: recipient.clone(),
                detail: error.detail.clone(),
                ..Event::of(&job, EventKind::Suppressed, 0, draft.accepted_at)
            };
            let id = event.id();
            let Some(failure) = Failure::new(event, &draft.content, received.by.as_str()) else {
                continue;
            };
            let failure = api::encode_failure(&failure).into();
            if let Err(error) = self.failures.store(draft.id, &id, failure).await {
                tracing::warn!(message = %draft.id, %error, "failure not stored, no bounce mail for a refused recipient");
            }
        }
    }
}
