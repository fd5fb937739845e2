//! The jobs of a call that go to one domain share a NATS message, wherever they stand in the call. The answer keeps the
//! call's order.

use api::v1::SubmitRequest;
use tests::{Setup, bulk};

use crate::PROGRAM;
use crate::support::broker;

const DOMAINS: u64 = 100;

#[tokio::test]
async fn the_jobs_of_a_call_share_messages() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let recipient = |number| format!("reader{number}@d{}.example", number % DOMAINS);
    let recipients = Vec::from_iter((0..4 * DOMAINS).map(recipient));
    let request = SubmitRequest { recipients: recipients.clone(), ..bulk("") };
    let answers = cluster.api(0)?.submit(request).await?.recipients;
    assert!(answers.iter().all(|answer| answer.error.is_none()), "{answers:?}");
    assert_eq!(Vec::from_iter(answers.into_iter().map(|answer| answer.recipient)), recipients);

    let streams = broker::streams(cluster.nats_url()?).await?.into_iter();
    let ready = streams.filter(|(name, _)| name.starts_with("B-"));
    let messages: u64 = ready.map(|(_, info)| info.state.messages).sum();
    // The jobs of a domain can fall into two commits.
    assert!((DOMAINS..3 * DOMAINS).contains(&messages), "{messages} messages");
    cluster.finish().await
}
