//! Return-path tokens. A token identifies a job and its recipient, and only this installation can
//! create one.
//!
//! Mail is sent from `<token>@bounces.shop.example` (variable envelope return path, VERP), so a
//! bounce's address identifies its recipient. A report can therefore affect only the recipient of
//! its own token.
//!
//! A token is 39 bytes in base32, which is 63 case-insensitive characters; a local part may have 64
//! (RFC 5321 section 4.5.3.1.1):
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the week the job was due in, its last 8 bits |
//! | 4 | the beginning of the SHA-256 of the tenant's name |
//! | 16 | the job's id |
//! | 8 | the recipient's key |
//! | 10 | the beginning of an HMAC-SHA-256 over all this and, except in unsubscribe links, the whole number of the week |
//!
//! A message has four tokens that differ in their MAC, one for each [`Purpose`]. So a link cannot be used as a return path.
//!
//! In an unsubscribe link, the message's mailing list follows the token ([`Token::mint_link`]).
//!
//! A token has no key id: an installation has one key, or two during rotation, and both are tried
//! (ADR 46).
//!
//! Invariant: no I/O. A check needs no lookup, so a forgery costs only microseconds.

mod keys;
mod list;
mod token;

pub use keys::{Keys, Purpose};
pub use token::{Invalid, TenantTag, Token};
