//! The content of a message: composed from parts, or normalized if the client built it.

pub(crate) mod bulk;
pub(crate) mod compose;
pub(crate) mod derived_text;
pub(crate) mod envelope;
pub(crate) mod options;
pub(crate) mod placeholders;
pub(crate) mod raw;
pub(crate) mod received;
pub(crate) mod summary;
pub(crate) mod tags;
pub(crate) mod template;
pub(crate) mod tls_required;
mod vendor_options;

use model::Address;

/// The content, raw or composed from parts, without the fields for a single recipient.
#[derive(Debug)]
pub(crate) struct CheckedContent {
    /// Canonical MIME.
    pub(crate) bytes: Vec<u8>,
    pub(crate) from: Address,
    /// Whether each copy still needs a To field of its own.
    pub(crate) needs_to: bool,
    /// Probable mistakes that do not stop the message.
    pub(crate) warnings: Vec<String>,
}
