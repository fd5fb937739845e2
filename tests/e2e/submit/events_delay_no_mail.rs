//! Ingest accepts stored mail even if it cannot store the events. A client that had to wait for
//! them would submit the mail again.

use tests::{PATIENCE, Setup, letter_to};
use tokio::time::timeout;

use crate::PROGRAM;
use crate::support::broker;

/// Together more events than ingest keeps while it cannot store them: 4,096.
const MESSAGES: usize = 6;
const RECIPIENTS: usize = 900;

#[tokio::test]
async fn mail_is_accepted_when_storing_events_fails() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).saying_anything().start_with(0).await?;
    let api = cluster.api(0)?;
    broker::seal_stream(cluster.nats_url()?, "EVENTS").await?;
    let many: Vec<String> =
        (0..RECIPIENTS).map(|number| format!("customer{number}@gmail.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for _ in 0..MESSAGES {
        let answer = timeout(PATIENCE, api.submit(letter_to(&many))).await??;
        let mut recipients = answer.recipients.iter();
        assert!(recipients.all(|recipient| recipient.error.is_none()));
    }
    let stored = broker::messages(cluster.nats_url()?, &["T-"]).await?;
    assert!(stored > 0);
    // It would try for a minute to store the events.
    cluster.kill("ingest").await?;
    cluster.finish().await
}
