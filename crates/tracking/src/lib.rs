//! Open and click tracking (ADR 59).
//!
//! Ingest passes HTML to a [`Rewriter`], once for each message. Its links then have this form:
//!
//! ```text
//! https://t.mail.example.com/t/<token>/<link>
//! ```
//!
//! `<link>` is a [`Link`]: the target and a MAC. `<token>` names the recipient's job. Ingest writes the [`PLACEHOLDER`]
//! there, and the worker [`fill`]s it in before it signs. Feedback reads the link, redirects, and asks [`MachineRules`]
//! whether a person has clicked.
//!
//! A link that has a recipient's value in it is left to the worker, which signs each recipient's target (ADR 75).
//!
//! Invariant: no I/O. Reading a link needs only the key, and only this installation can make one.

mod base_url;
mod link;
mod machine;
mod rewrite;
mod scan;
mod token;

pub use base_url::{BaseUrl, CHECK_ANSWER, CHECK_PATH, LINK_ROUTE};
pub use link::{Link, LinkKeys, Mail};
pub use machine::{MachineRules, Visit};
#[cfg(any(test, fuzzing))]
pub use rewrite::fuzz::fuzz;
pub use rewrite::{Edit, MAX_URL_BYTES, Rewriter};
pub use token::{PLACEHOLDER, fill};
