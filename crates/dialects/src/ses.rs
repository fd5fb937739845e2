//! The API of Amazon SES.
