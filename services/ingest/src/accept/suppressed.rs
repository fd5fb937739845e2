//! The submission result for a suppressed recipient.

use access::refusal::{Reason, Refusal};
use api::v1::SubmittedRecipient;
use model::Address;
use suppression::Suppressed;

/// Builds the result for a suppressed recipient.
pub(crate) fn refused(recipient: &Address, found: Suppressed) -> SubmittedRecipient {
    let address = recipient.to_string();
    let operand = model::shell_operand(&address);
    let detail = format!("{found}; for details: postrider suppression why {operand}");
    SubmittedRecipient {
        recipient: recipient.to_string(),
        job_id: String::new(),
        error: Some(Refusal::new(Reason::Suppressed, detail).into()),
    }
}
