//! A failure stays in the queue, and is delivered, until its own bounce mail is stored.

use std::time::Duration;

use anyhow::Context as _;
use async_nats::jetstream::{self, consumer::pull};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use model::{ByteSize, MessageId};
use queue::{Queue, Settings};
use tests::{PATIENCE, Setup};

use crate::PROGRAM;
use crate::support::broker;

#[tokio::test]
async fn stored_failures_are_not_lost() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start().await?;
    let settings = Settings {
        lanes: 1,
        event_bytes: ByteSize(64 << 10),
        ..broker::settings(cluster.nats_url()?)
    };
    let queue = Queue::connect(settings).await?;
    queue.set_up().await?;

    // The stream holds 8 KiB. Further failures displace none.
    let failures = queue.failures();
    let messages = [(); 10].map(|()| MessageId::fresh());
    for message in messages {
        let failure = Bytes::from(vec![0; 1 << 10]);
        failures.store(message, &message.to_string(), failure).await?;
    }
    assert_eq!(failures.of(messages[0]).await?.len(), 1);
    assert_eq!(failures.of(messages[9]).await?.len(), 0);

    // The reader of the first has died. The second is removed while it is in progress, and the
    // third is acknowledged. The product's own consumer would make this test wait much longer.
    let config = pull::Config { ack_wait: Duration::from_secs(2), ..pull::Config::default() };
    let jetstream = jetstream::new(async_nats::connect(cluster.nats_url()?).await?);
    let consumer = jetstream.create_consumer_on_stream(config, "FAILURES").await?;
    #[expect(clippy::disallowed_methods, reason = "a few messages on one thread cannot stall it")]
    let mut pulled = consumer.messages().await?;
    let mut next = async || {
        let message = tokio::time::timeout(PATIENCE, pulled.try_next()).await??;
        message.context("the consumer has ended")
    };
    let first = next().await?;
    let _second = next().await?;
    let third = next().await?;
    failures.remove(2).await?;
    failures.remove(2).await?;
    third.double_ack().await.map_err(anyhow::Error::from_boxed)?;
    assert_eq!(failures.of(messages[1]).await?.len(), 0);
    while let message = next().await?
        && message.subject != first.subject
    {
        message.ack().await.map_err(anyhow::Error::from_boxed)?;
    }
    cluster.finish().await
}
