//! A tenant can keep the content of its messages, and only its keys with the scope `content` can read it. Mail does not
//! depend on this, and one tenant cannot use up the room of another.

use anyhow::{Context as _, ensure};
use api::v1::submit_request::Content;
use api::v1::{Attachment, SubmitRequest};
use postrider::local::Service;
use serde_json::{Value, json};
use tests::{
    ADMIN_KEY, Cluster, Http, PATIENCE, Setup, Verbs, eventually, letter, letter_of, letter_to,
};

use crate::PROGRAM;
use crate::support::broker;

/// Each is a tenth of the stream CONTENT.
const FLOOD: usize = 20;
const FLOOD_BYTES: usize = 128 << 10;

#[tokio::test]
async fn content_is_kept_by_choice() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").administered();
    // The database is stopped on purpose. CONTENT gets 1 MiB.
    let setup = setup.with_postgres().saying_anything();
    let setup = setup.configured(|config| config.nats.event_bytes = "16MiB".into());
    let mut cluster = setup.start_with(1).await?;
    cluster.start_service(&Service::new("events", "events-service"))?;
    cluster.administer("tenant content acme on").await?;
    cluster.administer("tenant content acme off").await?;
    let unkept = submit(&cluster, 0, letter("ann@gmail.example")).await?;

    let file = cluster.file("tenants.toml");
    std::fs::write(&file, "[[tenants]]\nname = 'acme'\nkeep_content = true")?;
    let apply = format!("apply --file {}", file.display());
    cluster.administer(&apply).await?;
    assert_eq!(cluster.administer(&apply).await?, "nothing to change\n");
    cluster.administer("tenant content globex on").await?;
    let acme = reader(&cluster, "acme").await?;
    let globex = reader(&cluster, "globex").await?;

    let id = an_invoice_has_its_parts(&cluster, &acme).await?;
    let rows = cluster.postgres()?.query("SELECT count(*) FROM content");
    assert_eq!(rows.await?, "1", "one copy for all recipients");
    for (caller, id, expected) in [
        (&acme, &unkept, "no content is kept"),
        (&globex, &id, "no content is kept"),
        (&cluster.verbs()?, &id, "scope"),
    ] {
        let refused = caller.run(&["content", id]).await?;
        ensure!(refused.code == Some(2) && refused.err.contains(expected), "{refused:?}");
    }

    let mut long = letter("ann@gmail.example");
    parts(&mut long)?.text = "A long line.\n".repeat(100_000);
    let long = kept(&acme, &submit(&cluster, 0, long).await?).await?;
    let text = long["text"].as_str().unwrap_or_default();
    ensure!(long["is_truncated"] == true && text.starts_with("A long line."), "not truncated");

    a_flood_takes_only_its_share(&mut cluster, &globex).await?;
    old_content_is_removed(&mut cluster, &acme, &id).await?;
    cluster.finish().await
}

async fn an_invoice_has_its_parts(cluster: &Cluster, acme: &Verbs) -> anyhow::Result<String> {
    let mut invoice = letter_to(&["ann@gmail.example", "bob@gmail.example"]);
    parts(&mut invoice)?.subject = "Rechnung für Ann".into();
    parts(&mut invoice)?.attachments = vec![Attachment {
        filename: "März.pdf".into(),
        content_type: "application/pdf".into(),
        content: vec![0; 1000].into(),
        ..Attachment::default()
    }];
    let accepted = cluster.api(0)?.submit(invoice).await?;
    let id = accepted.message_id;
    let content = kept(acme, &id).await?;
    assert_eq!(content["subject"], "Rechnung für Ann");
    assert_eq!(content["text"], "Thank you for your order.\r\n");
    assert_eq!(content["html"], "<p>Thank you for your order.</p>");
    let attachment = &content["attachments"][0];
    assert_eq!(
        json!([attachment["filename"], attachment["content_type"], attachment["size_bytes"]]),
        json!(["März.pdf", "application/pdf", 1000])
    );
    assert_eq!(kept(acme, &accepted.recipients[1].job_id).await?, content);
    let route = format!("GET /v1/messages/{id}/content?tenant=acme");
    let by_http = Http::new(&cluster.url()?, ADMIN_KEY)?;
    assert_eq!(by_http.call(&route, &Value::Null).await?, content);

    let raw = acme.run(&["content", &id, "--part", "raw"]).await?.out;
    assert_eq!(content["size_bytes"], raw.len());
    eventually("a message with its Message-ID arrives", PATIENCE, async || {
        let mut ids = cluster.ledger()?.into_iter().filter_map(|entry| entry.message_id);
        Ok(ids.find(|id| raw.contains(&format!("Message-ID: <{id}>\r\n"))))
    })
    .await?;
    Ok(id)
}

/// While the database is away, acme sends twice as much as the stream holds.
async fn a_flood_takes_only_its_share(cluster: &mut Cluster, globex: &Verbs) -> anyhow::Result<()> {
    cluster.postgres()?.stop().await?;
    for number in 0..FLOOD {
        let message = letter_of(FLOOD_BYTES, &format!("flood{number}@gmail.example"));
        let id = submit(cluster, 0, message).await?;
        cluster.api(0)?.has_event(&id, api::v1::EventKind::Delivered).await?;
    }
    let waiting = async || broker::messages(cluster.nats_url()?, &["CONTENT"]).await;
    let of_acme = waiting().await?;
    let id = submit(cluster, 1, letter_of(FLOOD_BYTES, "ann@gmail.example")).await?;
    eventually("the content of globex waits", PATIENCE, async || {
        Ok((waiting().await? > of_acme).then_some(()))
    })
    .await?;
    cluster.postgres()?.start_again().await?;
    kept(globex, &id).await?;
    let count = "SELECT count(*) FROM content WHERE tenant = 'acme'";
    let of_flood = cluster.postgres()?.query(count).await?.parse::<usize>()? - 2;
    ensure!((1..FLOOD / 2).contains(&of_flood), "{of_flood} are kept");
    Ok(())
}

async fn old_content_is_removed(
    cluster: &mut Cluster,
    acme: &Verbs,
    id: &str,
) -> anyhow::Result<()> {
    let age = "UPDATE content SET kept_from = kept_from - CASE tenant WHEN 'acme' THEN 7 ELSE 6 END * interval '1 day'";
    cluster.postgres()?.query(age).await?;
    assert_eq!(acme.run(&["content", id]).await?.code, Some(2));
    // The service removes it when it starts, and then every minute.
    cluster.start_service(&Service::new("events-2", "events-service"))?;
    eventually("only the content of globex is left", PATIENCE, async || {
        let tenants = cluster.postgres()?.query("SELECT tenant FROM content");
        Ok((tenants.await? == "globex").then_some(()))
    })
    .await
}

fn parts(request: &mut SubmitRequest) -> anyhow::Result<&mut api::v1::MessageParts> {
    match &mut request.content {
        Some(Content::Parts(parts)) => Ok(parts),
        _ => anyhow::bail!("the message has no parts"),
    }
}

async fn submit(
    cluster: &Cluster,
    tenant: usize,
    message: SubmitRequest,
) -> anyhow::Result<String> {
    Ok(cluster.api(tenant)?.submit(message).await?.message_id)
}

/// The commands with a new key that has only the scope `content`.
async fn reader(cluster: &Cluster, tenant: &str) -> anyhow::Result<Verbs> {
    let create = format!("key create support --tenant {tenant} --scope content -o json");
    let created: Value = serde_json::from_str(&cluster.administer(&create).await?)?;
    cluster.verbs_with(created["secret"].as_str().context("no secret")?)
}

async fn kept(reader: &Verbs, id: &str) -> anyhow::Result<Value> {
    eventually("the content is kept", PATIENCE, async || {
        let printed = reader.run(&["content", id, "-o", "json"]).await?;
        (printed.code == Some(0)).then(|| printed.json()).transpose()
    })
    .await
}
