//! Lists the subjects of a stream.

use std::collections::HashMap;

use async_nats::jetstream;
use serde::Deserialize;
use serde_json::json;

use crate::QueueError;

/// The number of messages on each subject, and the state of the stream a moment earlier.
#[derive(Deserialize)]
pub(crate) struct Listing {
    pub(crate) last_seq: u64,
    /// The number of all messages of the stream, also on other subjects.
    pub(crate) messages: u64,
    #[serde(default)]
    pub(crate) subjects: HashMap<String, u64>,
}

impl Listing {
    /// Lists up to 100,000 subjects that match `filter`. The client library would request a second page, and
    /// nats-server would sort all subjects again.
    pub(crate) async fn of(
        jetstream: &jetstream::Context,
        stream: &str,
        filter: &str,
    ) -> Result<Self, QueueError> {
        #[derive(Deserialize)]
        struct Info {
            state: Listing,
        }
        let request = json!({ "subjects_filter": filter });
        let to = format!("STREAM.INFO.{stream}");
        let info: Result<Info, _> = jetstream.request(to, &request).await;
        Ok(info.map_err(QueueError::from_request)?.state)
    }
}
