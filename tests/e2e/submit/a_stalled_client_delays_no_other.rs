//! A client that submits messages and does not read the answers delays only itself.

use anyhow::Context as _;
use api::v1::{SubmitStreamRequest, SubmitStreamResponse};
use futures_util::{TryStreamExt as _, stream};
use tests::{PATIENCE, Setup, eventually, letter};

use crate::PROGRAM;
use crate::support::drained::jobs;

/// Several times the answers that the connection takes unread: 2 MiB, by default.
const UNREAD: usize = 1500;
/// Bytes of a reference, which its answer repeats.
const REFERENCE: usize = 8 << 10;
/// This many unread answers fill the connection's buffers.
const FULL: u64 = 250;
const MESSAGES: usize = 20;

#[tokio::test]
async fn a_stalled_client_delays_no_other() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let requests = (0..UNREAD).map(|number| SubmitStreamRequest {
        reference: format!("{number} {}", "x".repeat(REFERENCE)),
        message: Some(letter(&format!("unread{number}@gmail.example"))),
    });
    let unread = cluster
        .api(0)?
        .submission()
        .submit_stream(stream::iter(requests))
        .await
        .context("open a stream")?;
    eventually("its answers fill the connection", PATIENCE, async || {
        let accepted: u64 = jobs(cluster.nats_url()?).await?.values().sum();
        Ok((accepted >= FULL).then_some(()))
    })
    .await?;

    let api = cluster.api(0)?;
    let others = async {
        for number in 0..MESSAGES {
            api.submit(letter(&format!("other{number}@gmail.example"))).await?;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(PATIENCE, others)
        .await
        .context("others wait for a client that does not read")??;
    let answers: Vec<SubmitStreamResponse> = unread.into_inner().try_collect().await?;
    assert_eq!(answers.len(), UNREAD, "what it is told once it reads");
    cluster.finish().await
}
