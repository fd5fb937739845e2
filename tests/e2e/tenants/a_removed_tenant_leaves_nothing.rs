//! A tenant is removed, and another customer gets its name. The new tenant sees nothing of the old one, and nothing of
//! the old one stops its mail.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::watch_request::Start;
use api::v1::{EventKind, SubmitRequest, WatchRequest};
use futures_util::TryStreamExt as _;
use model::{Clock as _, SystemClock};
use tests::{ADMIN_KEY, Api, Cluster, PATIENCE, Setup, Verbs, eventually, letter};
use tonic::Code;

use crate::PROGRAM;
use crate::feedback::bounces_and_complaints_become_events::Server;

const PATIENT: &str = "patient@gmail.example";

#[tokio::test]
async fn a_removed_tenant_leaves_nothing() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let other = cluster.verbs()?;
    run(&other, "suppression add kept@gmail.example").await?;

    let (old, verbs) = add_shop(&mut cluster, &admin).await?;
    let sent = old.submit(keyed(PATIENT)).await?.message_id;
    old.has_event(&sent, EventKind::Delivered).await?;
    let tomorrow = SystemClock.now() + Duration::from_secs(86_400);
    let scheduled = SubmitRequest {
        send_at: Some(api::timestamp_to_wire(tomorrow)),
        ..letter("scheduled@gmail.example")
    };
    old.submit(scheduled).await?;
    run(&verbs, "suppression add private@gmail.example").await?;
    run(&verbs, "suppression add ended@gmail.example").await?;
    run(&verbs, "suppression remove ended@gmail.example").await?;
    run(&verbs, "suspend --campaign news --for 1d --reason legal").await?;
    run(&admin, "suspend --tenant shop --for 1d --reason phishing").await?;

    run(&admin, "tenant remove shop --with-everything").await?;
    assert!(!run(&admin, "tenant list").await?.contains("shop"));
    eventually("its waiting mail has left the queue", PATIENCE, async || {
        Ok(run(&admin, "top").await?.starts_with("0 waiting").then_some(()))
    })
    .await?;

    let (new, verbs) = add_shop(&mut cluster, &admin).await?;
    bounce_late(&mut cluster, PATIENT).await?;
    assert_eq!(new.get(&sent).await.unwrap_err().code(), Code::NotFound);
    assert_eq!(verbs.run(&["why", &sent]).await?.code, Some(2));
    assert_eq!(run(&verbs, "suspend list").await?, "nothing is suspended\n");
    assert_eq!(run(&verbs, "suppression list").await?, "");
    let ended = run(&verbs, "suppression why ended@gmail.example").await?;
    assert_eq!(ended, "ended@gmail.example is not suppressed\n");
    assert!(!run(&verbs, "top --by domain").await?.contains("gmail"));
    assert!(run(&other, "suppression list").await?.contains("kept@"));

    // The old tenant used up the same quota, and sent the same request with the same idempotency key.
    let again = new.submit(keyed(PATIENT)).await?;
    assert!(!again.replayed && again.message_id != sent, "{again:?}");
    assert!(new.submit(keyed(PATIENT)).await?.replayed);
    new.has_event(&again.message_id, EventKind::Delivered).await?;
    let late = new.submit(letter("latebounce@gmail.example")).await?;
    new.has_event(&late.message_id, EventKind::Bounced).await?;
    sees_only(&new, [&again.message_id, &late.message_id]).await?;
    let ledger = cluster.ledger()?;
    let arrived = |name| ledger.iter().filter(|entry| entry.recipient == name).count();
    assert_eq!((arrived(PATIENT), arrived("scheduled@gmail.example")), (2, 0));
    cluster.finish().await
}

/// Runs a command that must succeed, and returns its output.
async fn run(verbs: &Verbs, command: &str) -> anyhow::Result<String> {
    let printed = verbs.run(&command.split(' ').collect::<Vec<_>>()).await?;
    ensure!(printed.code == Some(0), "{command}: {printed:?}");
    Ok(printed.out)
}

/// Adds the tenant `shop`, with a key and a verified domain. It may send two messages per day.
async fn add_shop(cluster: &mut Cluster, admin: &Verbs) -> anyhow::Result<(Api, Verbs)> {
    run(admin, "tenant add shop --messages-per-day 2").await?;
    let key = run(admin, "key create first --tenant shop").await?;
    let records = run(admin, "domain add acme.example --tenant shop -o zone").await?;
    std::fs::write(cluster.stack()?.zone_file(), records)?;
    eventually("the domain is verified", PATIENCE, async || {
        Ok(run(admin, "domain verify acme.example --tenant shop").await.ok())
    })
    .await?;
    let key = key.trim();
    Ok((cluster.anonymous()?.with_key(key)?, cluster.verbs_with(key)?))
}

fn keyed(to: &str) -> SubmitRequest {
    SubmitRequest { idempotency_key: "order-1".into(), ..letter(to) }
}

/// Reports that the mail which arrived for `recipient` has bounced, and waits until the report is set aside.
async fn bounce_late(cluster: &mut Cluster, recipient: &str) -> anyhow::Result<()> {
    let mut ledger = cluster.ledger()?.into_iter();
    let arrived = ledger.find(|entry| entry.recipient == recipient);
    let return_path = arrived.context("nothing has arrived")?.sender;
    let (token, _) = return_path.split_once('@').context("no return path")?;
    let mut server = Server::connect(cluster).await?;
    server.report(token, recipient).await?;
    cluster.logged("feedback", "its tenant was removed").await
}

/// Checks that all events that the tenant can read are about `messages`.
async fn sees_only(tenant: &Api, messages: [&String; 2]) -> anyhow::Result<()> {
    let request = WatchRequest {
        start: Some(Start::Since(Default::default())),
        until_now: true,
        ..WatchRequest::default()
    };
    let watched = tenant.messages().watch(request).await?.into_inner();
    let answers: Vec<_> = watched.try_collect().await?;
    let events = answers.into_iter().filter_map(|answer| answer.event);
    let (own, others): (Vec<_>, Vec<_>) =
        events.partition(|event| messages.contains(&&event.message_id));
    assert!(!own.is_empty() && others.is_empty(), "{others:?}");
    Ok(())
}
