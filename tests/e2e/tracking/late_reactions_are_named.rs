//! When Redis no longer has a job's history, its opens and clicks get their recipient, message id and tags from the log.

use api::v1::{EventKind, SubmitRequest};
use futures_util::StreamExt as _;
use ingest::config::UnverifiedDomains;
use postrider::local::Service;
use tests::{PATIENCE, eventually, flush_all};

use super::reader::{Reader, newsletter};

const ANN: &str = "ann@gmail.example";

#[tokio::test]
async fn late_reactions_are_named() -> anyhow::Result<()> {
    let reader = Reader::new()?;
    let setup = reader.setup().with_postgres().saying_anything();
    let setup =
        setup.configured(|config| config.ingest.unverified_domains = UnverifiedDomains::Allow);
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.start_service(&Service::new("events", "events-service"))?;
    cluster
        .administer("tracking set --tenant acme --opens on --clicks on --mode individual")
        .await?;
    let api = cluster.api(0)?;
    let request = SubmitRequest {
        tags: [("user".to_owned(), "17".to_owned())].into(),
        ..newsletter("late", &[ANN])
    };
    let sent = api.submit(request).await?;
    let urls = reader.open("late", ANN).await?;
    eventually("the log has the delivery", PATIENCE, async || {
        let state = cluster.postgres()?.query("SELECT state FROM mail").await;
        Ok(state.ok().filter(|state| state == "delivered"))
    })
    .await?;
    flush_all(&cluster.stack()?.redis().url).await?;

    let mut events = api.events().await?.boxed();
    for (url, kind) in [(&urls.pixels[0], EventKind::Opened), (&urls.links[0], EventKind::Clicked)]
    {
        reader.follow(url).await?;
        let event = loop {
            let event = tokio::time::timeout(PATIENCE, events.next()).await?;
            if let Some(event) = event.transpose()?.filter(|event| event.kind() == kind) {
                break event;
            }
        };
        assert_eq!(
            (&*event.recipient, &event.message_id, event.tags.get("user").map(|it| &**it)),
            (ANN, &sent.message_id, Some("17"))
        );
    }
    Ok(())
}
