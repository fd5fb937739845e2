//! Each recipient's job contains the message. Ingest does not keep all these jobs in memory at
//! once.

use anyhow::{Context as _, ensure};
use api::v1::{SubmitBatchRequest, SubmitRequest};
use tests::{Setup, letter, letter_of, meter};

use crate::PROGRAM;

const MESSAGES: usize = 24;
/// In bytes. A body of this size is stored in each job.
const SIZE: usize = 200 << 10;
const RECIPIENTS: usize = 64;
/// The allowed MiB above an idle ingest. All copies together would take 300.
const MEMORY: f64 = 100.0;

#[tokio::test]
async fn a_message_to_many_takes_little_memory() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let processes = cluster.processes()?;
    let ingest = processes.iter().find(|(name, _)| *name == "ingest");
    let (_, ingest) = ingest.context("ingest runs")?;
    // The first message makes the code that accepts mail resident.
    cluster.api(0)?.submit(letter("ann@gmail.example")).await?;
    let idle = meter::resident_mib(*ingest)?;
    let to_many = |_| SubmitRequest {
        recipients: (0..RECIPIENTS).map(|number| format!("ann@{number}.gmail.example")).collect(),
        ..letter_of(SIZE, "ann@gmail.example")
    };
    let messages = (0..MESSAGES).map(to_many).collect();
    let submission = cluster.api(0)?.submission();
    let mut submission = submission.max_decoding_message_size(usize::MAX);
    let answered = submission.submit_batch(SubmitBatchRequest { messages });
    let results = answered.await?.into_inner().results;
    ensure!(results.len() == MESSAGES);
    let taken = meter::peak_mib(*ingest)? - idle;
    println!("ingest, at most: {taken:.0} MiB, and {idle:.0} when idle");
    ensure!(taken < MEMORY, "ingest took {taken:.0} MiB");
    cluster.finish().await
}
