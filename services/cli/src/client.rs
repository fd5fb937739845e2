//! The commands that use the API. Each has a module of its name, here or in the folder of its group.

mod api_client;
pub mod apply;
mod args;
pub mod blocklist;
pub mod domain;
pub mod events;
pub mod flow;
pub mod key;
pub mod log;
pub mod message;
pub mod privacy;
pub mod reputation;
pub mod sources;
pub mod suppression;
pub mod tenant;
pub mod tracking;
pub mod webhook;

pub use api_client::ApiClient;
pub(crate) use api_client::report;
pub use api_client::{endpoint, refuse_flags};
pub(crate) use args::time::time_or_age;
pub use args::{ClassArg, Output, ServerArgs};
pub use domain::zone;
