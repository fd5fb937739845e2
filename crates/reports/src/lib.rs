//! Parses the mail that comes back after a message was sent: bounces, delay notices, complaints and automatic
//! replies.
//!
//! Finds the type of a message, its recipients, and the text about each of them. Supports the
//! standard formats (RFC 3464, RFC 5965, RFC 3834) and the free text of mail servers. Does not
//! interpret refusals; `crates/classify` does.
//!
//! Anybody can write a report, so its content is not proof. Only the token in the headers of the original message
//! decides which recipient may be suppressed.
//!
//! Invariants:
//!
//! - Any input is parsed without a panic, in time that grows with its length.
//! - An automatic reply never yields a recipient.
//! - If a message is not a report, the result is the reason.

mod address;
mod automatic;
mod complaint;
mod diagnostic_text;
mod dsn;
mod fields;
mod free_form;
mod headers;
mod mentions;
mod notice;
mod parts;
mod recipient;
mod report;
mod stack;
mod text;
mod wording;

pub use headers::Headers;
pub use recipient::{Action, Recipient};
pub use report::{Complaint, Kind, Report, UnreadReason, read};
pub use stack::with_stack_for;
