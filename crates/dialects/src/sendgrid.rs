//! The API of SendGrid.
