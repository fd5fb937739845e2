//! An API key works only within its restrictions, and until it expires or is revoked. This holds on
//! every ingest, and for open calls.

use std::time::Duration;

use anyhow::{Context as _, bail};
use api::v1::{ListKeysRequest, SubmitStreamRequest, WatchRequest};
use futures_util::{StreamExt as _, stream};
use tests::{ADMIN_KEY, Api, PATIENCE, Printed, Setup, Verbs, eventually, letter};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::PROGRAM;

/// How long a revoked key may keep working.
const TIME_LIMIT: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_revoked_key_is_refused() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    let other = cluster.another_ingest().await?;
    let admin = cluster.verbs()?.with_key(ADMIN_KEY);

    let unknown = create(&admin, &["website", "--tenant", "globex"]).await?;
    assert_eq!(unknown.code, Some(2), "{unknown:?}");
    assert!(unknown.err.contains("postrider tenant add globex"), "{unknown:?}");
    let added = admin.run(&["tenant", "add", "globex"]).await?;
    assert_eq!(added.code, Some(0), "{added:?}");
    let website = secret(&admin, &["website"]).await?;
    assert!(website.starts_with("postrider_"), "{website}");
    let api = other.clone().with_key(&website)?;
    open_streams_end(&admin, &api).await?;

    let elsewhere = secret(&admin, &["elsewhere", "--network", "192.0.2.0/24"]).await?;
    let short = secret(&admin, &["short", "--expires", "1s"]).await?;
    refused_as(&other.clone().with_key(&elsewhere)?, "API_KEY_NETWORK").await?;
    refused_as(&other.clone().with_key(&short)?, "API_KEY_EXPIRED").await?;
    refused_as(&other.clone().with_key(ADMIN_KEY)?, "ADMIN_KEY").await?;
    refused_as(&other.with_key(&format!("{short}0"))?, "API_KEY_INVALID").await?;

    let kept = admin.run(&["tenant", "remove", "globex"]).await?;
    assert_eq!(kept.code, Some(2), "{kept:?}");
    assert!(kept.err.contains("2 API keys (elsewhere, short)"), "{kept:?}");
    let removed = admin.run(&["tenant", "remove", "globex", "--with-everything"]).await?;
    assert_eq!(removed.code, Some(0), "{removed:?}");
    cluster.finish().await
}

async fn create(admin: &Verbs, args: &[&str]) -> anyhow::Result<Printed> {
    admin.run(&[&["key", "create"], args].concat()).await
}

/// The secret of a new key of globex.
async fn secret(admin: &Verbs, args: &[&str]) -> anyhow::Result<String> {
    let created = create(admin, &[args, &["--tenant", "globex"]].concat()).await?;
    assert_eq!(created.code, Some(0), "{created:?}");
    Ok(created.out.trim().to_owned())
}

/// The key is created and revoked through one ingest service, and used at the other.
async fn open_streams_end(admin: &Verbs, api: &Api) -> anyhow::Result<()> {
    let watched = eventually("the key is known everywhere", PATIENCE, async || {
        Ok(api.messages().watch(WatchRequest::default()).await.ok())
    });
    let mut watched = watched.await?.into_inner();
    let first = SubmitStreamRequest {
        reference: "first".into(),
        message: Some(letter("ann@gmail.example")),
    };
    let messages = stream::iter([first]).chain(stream::pending());
    let mut answers = api.submission().submit_stream(messages).await?.into_inner();
    let answer = timeout(PATIENCE, answers.message()).await??;
    assert_eq!(answer.context("the stream ended")?.reference, "first");
    let mut keys = api.clone().with_key(ADMIN_KEY)?.admin();
    let request = ListKeysRequest { tenant: "globex".to_owned(), ..ListKeysRequest::default() };
    let listed = keys.list_keys(request).await?;
    let listed = listed.into_inner().keys;
    assert!(listed[0].last_used_at.is_some(), "{listed:?}");

    let revoked = admin.run(&["key", "revoke", "website", "--tenant", "globex"]).await?;
    assert_eq!(revoked.code, Some(0), "{revoked:?}");
    for refused in [ended(&mut watched).await?, ended(&mut answers).await?] {
        assert_eq!(refused.code(), Code::Unauthenticated, "{refused:?}");
    }
    refused_as(api, "API_KEY_INVALID").await
}

/// Waits for a stream to end, and returns its status.
async fn ended<T>(stream: &mut Streaming<T>) -> anyhow::Result<Status> {
    loop {
        match timeout(TIME_LIMIT, stream.message()).await? {
            Ok(Some(_)) => {}
            Ok(None) => bail!("the stream ended without a reason"),
            Err(status) => return Ok(status),
        }
    }
}

async fn refused_as(api: &Api, reason: &str) -> anyhow::Result<()> {
    eventually(reason, PATIENCE, async || {
        let refused = api.submit(letter("ann@gmail.example")).await.err();
        let info = refused.and_then(|refused| refused.get_details_error_info());
        Ok(info.filter(|info| info.reason == reason).map(drop))
    })
    .await
}
