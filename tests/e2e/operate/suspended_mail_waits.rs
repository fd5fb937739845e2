//! Suspended mail waits in every worker, until the operator resumes or cancels it.

use access::secret::key_sha256;
use api::v1::{EventKind, SubmitRequest};
use tests::{Cluster, PATIENCE, Printed, Setup, Verbs, bulk, eventually, letter, submit_all};

use crate::PROGRAM;

const ADMIN_KEY: &str = "the key of the administrator";
const PROVIDER: &str = "mx1.gmail.example";
const CAMPAIGN: [&str; 4] = ["--tenant", "acme", "--campaign", "spring sale"];
const MESSAGES: usize = 30;

#[tokio::test]
async fn suspended_mail_waits() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.ingest.admin_key_sha256 = Some(key_sha256(ADMIN_KEY));
    });
    let mut cluster = setup.start_with(1).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;

    suspend(&admin, &["--provider", PROVIDER]).await?;
    let message = send_until_it_waits(&cluster, &admin).await?;
    let sent = to_gmail(&cluster)?;
    eventually("top says that it is suspended", PATIENCE, async || {
        let top = admin.run(&["top", "-o", "json"]).await?.json()?;
        let is_told = top["suspensions"][0]["reason"] == "TSS04";
        Ok((is_told && top["rows"][0]["limit"] == "suspended").then_some(()))
    })
    .await?;

    // A new worker learns of the suspension only from the queue.
    let stopped = cluster.take("worker-1")?.stop(PATIENCE).await?;
    assert!(stopped.success(), "{stopped}");
    cluster.stack()?.start_worker("worker-2")?;
    let api = cluster.api(0)?;
    let others = api.submit(letter("bob@yahoo.example")).await?;
    api.has_event(&others.message_id, EventKind::Delivered).await?;
    assert_eq!(cause(&admin, &message).await?, "suspended");
    expired_mail_names_its_suspension(&cluster).await?;
    assert_eq!(to_gmail(&cluster)?, sent);

    let resumed = admin.run(&["resume", "--provider", PROVIDER]).await?;
    assert_eq!(resumed.code, Some(0), "{resumed:?}");
    api.has_event(&message, EventKind::Delivered).await?;
    assert_eq!(cause(&admin, &message).await?, "ended");
    let again = admin.run(&["resume", "--provider", PROVIDER]).await?;
    assert_eq!(again.code, Some(2), "{again:?}");

    a_campaign_is_cancelled(&cluster, &admin).await?;
    cluster.finish().await
}

async fn expired_mail_names_its_suspension(cluster: &Cluster) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    let brief = SubmitRequest { lifetime_seconds: 2, ..letter("brief@gmail.example") };
    let brief = api.submit(brief).await?.message_id;
    api.has_event(&brief, EventKind::Expired).await?;
    let expired = api.get(&brief).await?.jobs.remove(0).events.pop();
    let expired = expired.unwrap_or_default();
    let detail = "the lifetime ended while the administrator had suspended the message";
    assert_eq!((&*expired.suspended_by, &*expired.detail), ("administrator", detail));
    Ok(())
}

/// How many messages were offered to the provider.
fn to_gmail(cluster: &Cluster) -> anyhow::Result<usize> {
    let ledger = cluster.ledger()?;
    let offered = ledger.iter();
    let offered = offered.filter(|entry| entry.recipient.ends_with("@gmail.example"));
    Ok(offered.count())
}

/// Submits messages until one waits. Mail is delivered until the worker sees the suspension.
async fn send_until_it_waits(cluster: &Cluster, admin: &Verbs) -> anyhow::Result<String> {
    let api = cluster.api(0)?;
    let mut number = 0;
    eventually("a message waits", PATIENCE, async || {
        number += 1;
        let sent = api.submit(letter(&format!("customer{number}@gmail.example"))).await?;
        let id = sent.message_id;
        eventually("it is decided about", PATIENCE, async || {
            let cause = cause(admin, &id).await?;
            Ok(["suspended", "ended"].contains(&cause.as_str()).then_some(()))
        })
        .await?;
        let known = api.get(&id).await?;
        let mut events = known.jobs.iter().flat_map(|job| &job.events);
        let is_sent = events.any(|event| event.kind() == EventKind::Delivered);
        Ok((!is_sent).then_some(id))
    })
    .await
}

async fn a_campaign_is_cancelled(cluster: &Cluster, admin: &Verbs) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    suspend(admin, &CAMPAIGN).await?;
    the_tenant_is_bound(&cluster.verbs()?, admin).await?;
    let mut messages = Vec::new();
    let letters = (0..MESSAGES).map(|number| SubmitRequest {
        campaign: "spring sale".into(),
        ..bulk(&format!("customer{number}@yahoo.example"))
    });
    submit_all(&api, letters, |sent| messages.push(sent.message_id)).await?;
    let cancelled = admin.run(&[&["cancel", "-o", "json"], &CAMPAIGN[..]].concat()).await?;
    assert_eq!(cancelled.code, Some(0), "{cancelled:?}");
    let count = cancelled.json()?["cancelling"].as_u64().unwrap_or_default();
    assert!(count > 0 && count <= 2 * MESSAGES as u64, "{cancelled:?}");
    let mut delivered = 0;
    for message in &messages {
        let is_cancelled = eventually("it has ended", PATIENCE, async || {
            let known = api.get(message).await.ok();
            let events = known.iter().flat_map(|known| &known.jobs[0].events);
            let ends = [EventKind::Cancelled, EventKind::Delivered];
            let end = events.map(|event| event.kind()).find(|kind| ends.contains(kind));
            Ok(end.map(|end| end == EventKind::Cancelled))
        })
        .await?;
        delivered += usize::from(!is_cancelled);
    }
    // Some may have been sent before the worker saw the suspension.
    assert!(delivered < MESSAGES, "{delivered} of {MESSAGES} were sent");
    let later = api
        .submit(SubmitRequest { campaign: "autumn".into(), ..bulk("later@yahoo.example") })
        .await?;
    api.has_event(&later.message_id, EventKind::Delivered).await
}

/// The tenant cannot end or shorten the administrator's suspension of its campaign. It can end its own.
async fn the_tenant_is_bound(tenant: &Verbs, admin: &Verbs) -> anyhow::Result<()> {
    let before = admin.run(&["suspend", "list"]).await?.out;
    for call in [&["resume"][..], &["suspend", "--for", "1s", "--reason", "go"]] {
        let refused = tenant.run(&[call, &CAMPAIGN].concat()).await?;
        let is_told = refused.err.contains("the administrator has suspended this mail");
        assert!(refused.code == Some(2) && is_told, "{refused:?}");
    }
    let seen = tenant.run(&["suspend", "list"]).await?.out;
    assert!(seen.ends_with("by the administrator\n"), "{seen}");

    let own = ["--campaign", "right\u{202e}left"];
    suspend(tenant, &own).await?;
    for command in [&["top"][..], &["suspend", "list"], &["suspend", "list", "-o", "json"]] {
        let shown = admin.run(command).await?.out;
        assert!(shown.contains(r"right\u202eleft"), "{shown}");
    }
    let resumed = tenant.run(&[&["resume"][..], &own].concat()).await?;
    assert_eq!(resumed.code, Some(0), "{resumed:?}");
    assert_eq!(admin.run(&["suspend", "list"]).await?.out, before);
    Ok(())
}

async fn suspend(admin: &Verbs, selection: &[&str]) -> anyhow::Result<Printed> {
    let order = ["suspend", "--for", "1h", "--reason", "TSS04", "--by", "ann"];
    let printed = admin.run(&[&order, selection].concat()).await?;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    Ok(printed)
}

/// The cause that `postrider why` gives for the message.
async fn cause(admin: &Verbs, message: &str) -> anyhow::Result<String> {
    let printed = admin.run(&["why", message, "-o", "json"]).await?;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    let cause = printed.json()?["jobs"][0]["cause"].clone();
    Ok(cause.as_str().unwrap_or_default().to_owned())
}
