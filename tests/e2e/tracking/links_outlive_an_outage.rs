//! A tracked link leads to its target without NATS and Redis. A forged link does not, nor one of a blocked or removed
//! tenant.

use anyhow::Context as _;
use api::v1::{CreateKeyRequest, Scope, SubmitRequest};
use ingest::config::UnverifiedDomains;
use postrider::local::Service;
use rustix::process::Signal;

use super::reader::{Reader, TARGET, newsletter};

const ANN: &str = "ann@gmail.example";

#[tokio::test]
async fn links_outlive_an_outage() -> anyhow::Result<()> {
    let reader = Reader::new()?;
    let mut cluster = reader
        .setup()
        .tenant("globex")
        .configured(|config| config.ingest.unverified_domains = UnverifiedDomains::Allow)
        .saying_anything()
        .start_with(1)
        .await?;
    cluster.stack()?.start_feedback().await?;
    cluster.administer("tenant add initech").await?;
    let key = CreateKeyRequest {
        tenant: "initech".into(),
        name: "shop".into(),
        scopes: vec![Scope::Send.into()],
        ..CreateKeyRequest::default()
    };
    let key = cluster.admin()?.admin().create_key(key).await?.into_inner();
    let mut links = Vec::new();
    for (tenant, api) in [
        ("acme", cluster.api(0)?),
        ("globex", cluster.api(1)?),
        ("initech", cluster.anonymous()?.with_key(&key.secret)?),
    ] {
        let tracking = "clicks".parse().ok();
        api.submit(SubmitRequest { tracking, ..newsletter(tenant, &[ANN]) }).await?;
        links.push(reader.open(tenant, ANN).await?.links.remove(0));
    }
    let good = &links[0];
    let blocked = &links[1];
    let removed = &links[2];
    let found = format!("302 {TARGET}");
    for link in &links {
        assert_eq!(reader.follow(link).await?, found);
    }
    let (start, segment) = good.rsplit_once('/').context("no path")?;
    let forged = format!("{start}/{}{}", &segment[..40], &blocked[start.len() + 41..]);
    assert_eq!(reader.follow(&forged).await?, "404");

    let refused = cluster.verbs_of(1)?.run(&["tracking", "unblock"]).await?;
    assert!(refused.err.contains("admin key"), "{refused:?}");
    cluster.administer("tracking block --tenant globex").await?;
    cluster.administer("tracking opt-out ann@gmail.example --tenant initech").await?;
    cluster.administer("tenant remove initech --with-everything").await?;
    // The next tenant of that name inherits nothing.
    cluster.administer("tenant add initech").await?;
    let shown = cluster.administer("tracking show ann@gmail.example --tenant initech").await?;
    assert!(shown.contains("has not opted out"), "{shown}");
    reader.gets(blocked, "410").await?;
    reader.gets(removed, "410").await?;

    cluster.stack()?.redis().child().signal(Signal::STOP)?;
    cluster.stack()?.nats_mut()[0].end().await?;
    assert_eq!(reader.follow(good).await?, found);
    for link in [blocked, removed] {
        assert_eq!(reader.follow(link).await?, "410");
    }

    // A process that starts during the outage redirects too, and reads the directory when it can.
    cluster.kill("feedback").await?;
    cluster.start_service(&Service::new("feedback-2", "feedback"))?;
    reader.gets(good, &found).await?;
    assert_eq!(reader.follow(&forged).await?, "404");
    cluster.stack()?.redis().child().signal(Signal::CONT)?;
    cluster.stack()?.nats_mut()[0].start_again().await?;
    reader.gets(blocked, "410").await?;
    cluster.administer("tracking unblock --tenant globex").await?;
    reader.gets(blocked, &found).await?;
    cluster.finish().await
}
