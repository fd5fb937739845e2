//! The API of Amazon SES.

pub mod event;
