//! Ingest is killed repeatedly. Clients retry with the same idempotency keys, and each message is
//! accepted once.

use tests::{Setup, messages, sized};

use crate::PROGRAM;
use crate::support::under_fire::{Clients, survive};

const MESSAGES: usize = 500;

#[tokio::test]
async fn a_killed_ingest_accepts_nothing_twice() -> anyhow::Result<()> {
    kill_under(Clients::Call).await
}

#[tokio::test]
async fn streamed_messages_are_accepted_once() -> anyhow::Result<()> {
    kill_under(Clients::Stream).await
}

async fn kill_under(clients: Clients) -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(1).await?;
    let count = messages(MESSAGES);
    let kills = sized(2, 3);
    let survived = survive(&mut cluster, clients, count, kills, async |cluster, _| {
        cluster.kill("ingest").await?;
        cluster.stack()?.start_ingest().await
    })
    .await?;
    assert!(survived.repeated >= kills, "the kills met no call");
    assert!(survived.duplicates.is_empty(), "{survived:#?}");
    cluster.finish().await
}
