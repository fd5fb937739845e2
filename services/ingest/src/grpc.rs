//! The gRPC port: connections, admission of calls, and the service `Submission`.

pub(crate) mod admission;
pub(crate) mod connections;
mod optional_tls;
pub(crate) mod submission;
