//! The APIs of Resend, Mailgun, SES and SendGrid, as translations of our own (ADR 81).
//!
//! Does no I/O, and has no rules of its own.

pub mod event;
pub mod mailgun;
pub mod resend;
pub mod sendgrid;
pub mod ses;
