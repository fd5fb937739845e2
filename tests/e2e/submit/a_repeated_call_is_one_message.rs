//! A call that is repeated under its idempotency key is the same message: the same ids, and one copy in the mailbox.

use api::v1::submit_result::Outcome as Answer;
use api::v1::{
    SubmitBatchRequest, SubmitRequest, SubmitResponse, SubmitResult, SubmitStreamRequest,
    SubmitStreamResponse,
};
use futures_util::future::try_join_all;
use futures_util::{TryStreamExt as _, stream};
use mailsim::ledger::Outcome;
use model::{Clock as _, SystemClock};
use tests::{Cluster, Setup, flush_all, keyed, overwrite};
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::PROGRAM;
use crate::support::drained::drained;

const KEY: &str = "receipt/order-4711";
const RECIPIENT: &str = "ann@gmail.example";

#[tokio::test]
async fn a_repeat_has_the_same_ids_and_is_sent_once() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let mut request = keyed(RECIPIENT, KEY);
    let others = ["bob@gmail.example", "nobody", RECIPIENT];
    request.recipients.extend(others.map(str::to_owned));
    let first = api.submit(request.clone()).await?;
    // A malformed address and a repeated one hold up no other.
    let [ann, bob, nobody, ann_again] = &first.recipients[..] else {
        anyhow::bail!("not one result for each recipient: {first:?}");
    };
    assert!(bob.error.is_none() && nobody.error.is_some(), "{first:?}");
    assert_eq!(ann, ann_again);
    let again = api.submit(request.clone()).await?;
    assert!(!first.replayed && again.replayed, "{first:?}, {again:?}");
    assert_eq!(first.message_id, again.message_id);
    assert_eq!(first.recipients, again.recipients);

    drained(cluster.nats_url()?).await?;
    let after_delivery = api.submit(request).await?;
    assert_eq!(after_delivery, again);
    let expected = [RECIPIENT, "bob@gmail.example"];
    assert_eq!(arrived(&cluster).await?, expected);
    cluster.finish().await
}

#[tokio::test]
async fn a_key_reused_for_other_mail_is_refused() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    api.submit(keyed(RECIPIENT, KEY)).await?;
    let mut changed = keyed(RECIPIENT, KEY);
    changed.tags.insert("order".into(), "4712".into());
    for other in [keyed("bob@gmail.example", KEY), changed] {
        let refused = api.submit(other).await.expect_err("a key was used twice");
        assert_eq!(refused.code(), Code::AlreadyExists, "{refused:?}");
        let reason = refused.get_details_error_info().map(|info| info.reason);
        assert_eq!(reason.as_deref(), Some("IDEMPOTENCY_KEY_REUSED"));
    }
    assert!(api.submit(keyed(RECIPIENT, KEY)).await?.replayed);
    assert_eq!(arrived(&cluster).await?, [RECIPIENT]);
    cluster.finish().await
}

#[tokio::test]
async fn twenty_calls_at_once_are_one_message() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let calls = (0..20).map(|_| api.submit(keyed(RECIPIENT, KEY)));
    let answers = try_join_all(calls).await?;
    for answer in &answers {
        assert_eq!(ids(answer), ids(&answers[0]));
    }
    assert_eq!(arrived(&cluster).await?, [RECIPIENT]);
    cluster.finish().await
}

/// The result is the same as for consecutive separate calls.
#[tokio::test]
async fn the_first_use_of_a_key_in_a_call_wins() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let same_key = |recipient: &str, key: &str| {
        let another = SubmitRequest { campaign: "another".into(), ..keyed(recipient, key) };
        vec![keyed(recipient, key), another, keyed(recipient, key)]
    };

    let messages = same_key(RECIPIENT, KEY);
    let batch = SubmitBatchRequest { messages };
    let answered = api.submission().submit_batch(batch).await?.into_inner();
    assert_first_decides(answered.results);

    let messages = same_key("bob@gmail.example", "receipt/order-4712");
    let sent = messages.into_iter().enumerate();
    let sent = stream::iter(sent.map(|(place, message)| SubmitStreamRequest {
        reference: place.to_string(),
        message: Some(message),
    }));
    let answers = api.submission().submit_stream(sent).await?.into_inner();
    let mut answers: Vec<SubmitStreamResponse> = answers.try_collect().await?;
    answers.sort_by_key(|answer| answer.reference.clone());
    let results = answers.into_iter().filter_map(|answer| answer.result);
    assert_first_decides(results.collect());

    assert_eq!(arrived(&cluster).await?, [RECIPIENT, "bob@gmail.example"]);
    cluster.finish().await
}

#[tokio::test]
async fn a_key_lost_by_redis_causes_no_duplicate() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let first = api.submit(keyed(RECIPIENT, KEY)).await?;
    drained(cluster.nats_url()?).await?;
    flush_all(&cluster.stack()?.redis().url).await?;
    let again = api.submit(keyed(RECIPIENT, KEY)).await?;
    assert!(!again.replayed, "Redis did not forget");
    assert_eq!(ids(&first), ids(&again));
    assert_eq!(arrived(&cluster).await?, [RECIPIENT]);
    cluster.finish().await
}

/// Ids derive from the day of a key's first use, so an expired key gives new ones.
#[tokio::test]
async fn a_repeat_on_the_next_day_has_the_same_ids() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(1).await?;
    let api = cluster.api(0)?;
    let today = api.submit(keyed(RECIPIENT, KEY)).await?;
    let days = SystemClock.now().as_second() / 86_400;
    let yesterday = u32::try_from(days - 1)?.to_be_bytes();
    let redis = cluster.stack()?.redis().url.clone();
    // In front of the fingerprint.
    overwrite(&redis, &format!("{{postrider}}:idem:acme:{KEY}"), &yesterday).await?;
    let again = api.submit(keyed(RECIPIENT, KEY)).await?;
    assert!(again.replayed, "{again:?}");
    assert_ne!(ids(&again), ids(&today));
    assert_eq!(api.submit(keyed(RECIPIENT, KEY)).await?, again);
    assert_eq!(arrived(&cluster).await?, [RECIPIENT]);
    cluster.finish().await
}

#[tokio::test]
async fn tenants_do_not_share_keys() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).tenant("globex").start_with(1).await?;
    let acme = cluster.api(0)?.submit(keyed(RECIPIENT, KEY)).await?;
    let other = SubmitRequest { campaign: "another".into(), ..keyed(RECIPIENT, KEY) };
    let globex = cluster.api(1)?.submit(other).await?;
    assert_ne!(acme.message_id, globex.message_id);
    assert_ne!(acme.recipients[0].job_id, globex.recipients[0].job_id);
    assert_eq!(arrived(&cluster).await?, [RECIPIENT, RECIPIENT]);
    cluster.finish().await
}

/// Waits until the queue is empty. Returns the recipient of each message that arrived.
async fn arrived(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    drained(cluster.nats_url()?).await?;
    let ledger = cluster.ledger()?.into_iter();
    let taken = ledger.filter(|entry| entry.outcome == Outcome::Accepted);
    let mut recipients: Vec<String> = taken.map(|entry| entry.recipient).collect();
    recipients.sort();
    Ok(recipients)
}

/// The second of three messages has different content.
fn assert_first_decides(results: Vec<SubmitResult>) {
    let outcomes = results.into_iter().filter_map(|result| result.outcome);
    let outcomes: Vec<Answer> = outcomes.collect();
    let [Answer::Accepted(first), Answer::Refused(other), Answer::Accepted(again)] = &outcomes[..]
    else {
        panic!("not the second alone is refused: {outcomes:?}");
    };
    assert!(!first.replayed && again.replayed, "{outcomes:?}");
    assert_eq!(ids(first), ids(again));
    assert_eq!(other.reason, "IDEMPOTENCY_KEY_REUSED");
    let field = "idempotency_key: ";
    let remedy = "use a new key";
    let detail = &other.detail;
    assert!(detail.starts_with(field) && detail.contains(remedy), "{detail}");
}

fn ids(answer: &SubmitResponse) -> (&str, &str) {
    (&answer.message_id, &answer.recipients[0].job_id)
}
