//! A dry run sends nothing, a key can choose the class, and a raw message can name its own recipients.

use anyhow::Context as _;
use api::v1::{Class, EventKind, SubmitRequest};
use futures_util::TryStreamExt as _;
use serde_json::json;
use tests::{Http, PATIENCE, Setup, eventually, raw};

use crate::PROGRAM;

const RAW: &[u8] =
    b"From: orders@acme.example\nTo: Ann <ann@Gmail.example>\nBcc: bob@gmail.example\n\
    Message-ID: <1@acme.example>\nSubject: Hello\nX-Tag: welcome\n\nHi\n";

#[tokio::test]
async fn the_api_takes_what_mail_can_be() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(1).await?;
    let key = cluster.administer("key create news --tenant acme --default-class bulk").await?;
    let api = cluster.api(0)?;
    let news = Http::new(&cluster.url()?, key.trim())?;
    let mut message = json!({
        "from": "news@acme.example", "to": "dry@gmail.example", "idempotency_key": "1", "dry_run": true,
        "headers": { "Message-ID": "2@acme.example" }, "tags": ["weekly"],
    });
    let dry = eventually("the key is known", PATIENCE, async || {
        Ok(news.call("POST /v1/messages", &message).await.ok())
    });
    assert_eq!(dry.await?["header_message_id"], "<2@acme.example>");
    // Another message under the same key would be refused, if the dry run had used it.
    message["to"] = json!("eve@gmail.example");
    message["dry_run"] = json!(false);
    news.call("POST /v1/messages", &message).await?;
    let without_envelope = SubmitRequest { recipients: Vec::new(), ..raw("", RAW.into()) };
    api.submit(without_envelope).await?;

    let mut watched = api.events().await?;
    let mut delivered = Vec::new();
    while delivered.len() < 3 {
        let event = tokio::time::timeout(PATIENCE, watched.try_next()).await??;
        let event = event.context("the watch ended")?;
        assert_ne!(event.recipient, "dry@gmail.example");
        if event.kind() == EventKind::Delivered {
            let message = event.message.clone().context("no summary")?;
            let id = message.header_message_id;
            let original = message.original_recipient;
            let facts = format!("{} {id} {:?} {original}", event.recipient, event.tags);
            delivered.push((facts, event.class()));
        }
    }
    delivered.sort();
    let expected = [
        (
            r#"ann@gmail.example <1@acme.example> {"welcome": ""} ann@Gmail.example"#,
            Class::Transactional,
        ),
        (r#"bob@gmail.example <1@acme.example> {"welcome": ""} "#, Class::Transactional),
        (r#"eve@gmail.example <2@acme.example> {"weekly": ""} "#, Class::Bulk),
    ];
    assert_eq!(delivered, expected.map(|(facts, class)| (facts.to_owned(), class)));
    assert_eq!(cluster.ledger()?.len(), 3);
    cluster.finish().await
}
