//! Events expire. A client that resumes from a cursor gets an error if events after the cursor are
//! gone.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::WatchRequest;
use api::v1::watch_request::Start;
use futures_util::StreamExt as _;
use tests::{Api, PATIENCE, Setup, letter};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::PROGRAM;
use crate::support::broker;

/// The error code with which a watch from `cursor` is refused, if it is.
pub(crate) async fn refusal(api: &Api, cursor: &str) -> Option<Code> {
    let request = WatchRequest {
        start: Some(Start::AfterCursor(cursor.into())),
        until_now: true,
        ..WatchRequest::default()
    };
    let watched = api.messages().watch(request).await;
    watched.err().map(|status| status.code())
}

/// Long enough that each message gets its own batch of events.
const GAP: Duration = Duration::from_millis(30);

#[tokio::test]
async fn a_cursor_moves_on_without_events() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().tenant("quiet").start_with(0).await?;
    let busy = cluster.api(0)?;
    let quiet = cluster.api(1)?;
    let mut watched = quiet.messages().watch(WatchRequest::default()).await?;
    let goes_on = async {
        loop {
            busy.submit(letter("ann@gmail.example")).await?;
            sleep(GAP).await;
        }
    };
    let told = tokio::select! {
        told = timeout(PATIENCE, watched.get_mut().next()) => told?.context("it ended")??,
        failed = goes_on => return failed,
    };
    assert_eq!(told.event, None);
    assert!(!told.cursor.is_empty(), "{told:?}");
    cluster.finish().await
}

#[tokio::test]
async fn there_are_no_events_since_a_far_future() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).with_cluster_lanes().start_with(0).await?;
    let api = cluster.api(0)?;
    api.submit(letter("ann@gmail.example")).await?;
    api.events().await?.next().await.context("no event")??;
    // Counted in 64 bits of nanoseconds, some of these times lie in the past.
    for year in [2300, 2600, 9000] {
        let since = format!("{year}-01-01T00:00:00Z").parse()?;
        let request = WatchRequest {
            start: Some(Start::Since(since)),
            until_now: true,
            ..WatchRequest::default()
        };
        let mut watched = api.messages().watch(request).await?;
        let first = timeout(PATIENCE, watched.get_mut().next()).await?;
        assert!(first.is_none(), "{year}: {first:?}");
    }
    cluster.finish().await
}

#[tokio::test]
async fn an_expired_cursor_is_refused() -> anyhow::Result<()> {
    // The purge can remove an audit entry before the open watch has read it.
    let setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .allowing("call failed, queue unavailable")
        .removing_events();
    let cluster = setup.start_with(0).await?;
    let api = cluster.api(0)?;
    let verbs = cluster.verbs()?;
    let mut events = api.messages().watch(WatchRequest::default()).await?;
    api.submit(letter("ann@gmail.example")).await?;
    let seen = events.get_mut().next().await.context("no event")??;
    let before = seen.cursor.parse::<queue::Cursor>()?.before().to_string();
    assert_eq!(refusal(&api, &before).await, None, "{seen:?}");
    broker::empty_stream(cluster.nats_url()?, "EVENTS").await?;
    assert_eq!(refusal(&api, &before).await, Some(Code::OutOfRange));
    // Watching is audited, so the last removed batch may be a later one than `seen`.
    let queue = queue::Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    let (last_removed, _) = queue.event_reader().beginning().await?;
    assert_eq!(refusal(&api, &last_removed.to_string()).await, None);
    let printed = verbs.run(&["events", "--after", &before]).await?;
    assert_eq!(printed.code, Some(2), "{printed:?}");
    assert!(printed.err.contains("start.since"), "{printed:?}");
    cluster.finish().await
}
