//! The API of Resend.
