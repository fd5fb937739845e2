//! The API of SendGrid.

pub mod event;
pub mod signature;
