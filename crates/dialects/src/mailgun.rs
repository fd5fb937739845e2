//! The API of Mailgun.
