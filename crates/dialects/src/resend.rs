//! The API of Resend.

pub mod event;
