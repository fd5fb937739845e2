//! The API of Mailgun.

pub mod event;
pub mod signature;
