//! The commands that use the API: `send`, `status`, `cancel`, `events`, `domain`, `tenant`, `key`, `suppression`,
//! `webhook`, `apply`, `top`, `why`, `suspend` and `resume`.

mod api_client;
pub mod apply;
mod args;
pub mod blocklist;
pub mod cancel;
pub mod content;
pub mod domain;
pub mod events;
pub mod key;
pub mod limit;
pub mod log;
pub mod privacy;
pub mod reputation;
pub mod send;
pub mod sources;
pub mod status;
pub mod suppression;
pub mod suspend;
pub mod tenant;
pub mod tls;
pub mod top;
pub mod tracking;
pub mod webhook;
pub mod why;

pub use api_client::ApiClient;
pub(crate) use api_client::{endpoint, refuse_flags, report};
pub(crate) use args::time::time_or_age;
pub use args::{ClassArg, Output, ServerArgs};
pub(crate) use domain::zone;
