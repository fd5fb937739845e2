//! Clients of the API, of SMTP and of the command line: well-behaved and hostile ones.

pub(crate) mod api;
pub(crate) mod assault;
mod assault_by_http;
mod assault_by_smtp;
pub(crate) mod dialogue;
pub(crate) mod health_port;
pub(crate) mod http;
pub(crate) mod receiver;
pub(crate) mod streamed;
pub(crate) mod stubborn;
pub(crate) mod verbs;
