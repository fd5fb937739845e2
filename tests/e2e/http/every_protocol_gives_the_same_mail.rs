//! One message by gRPC, HTTP and SMTP gives the same mail and the same events.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Context as _;
use api::v1::submit_request::Content;
use api::v1::{Event, EventKind, MessageParts, SubmitRequest};
use futures_util::TryStreamExt as _;
use ingest::config::ListenerTls;
use mail_parser::MessageParser;
use serde_json::json;
use tests::{Cluster, Http, PATIENCE, Setup};

use crate::PROGRAM;

const FROM: &str = "Shop <orders@acme.example>";
const TO: &str = "\"Ann Lee\" <ann@gmail.example>";
const CC: &str = "bob@gmail.example";
const BCC: &str = "eve@gmail.example";

#[tokio::test]
async fn every_protocol_gives_the_same_mail() -> anyhow::Result<()> {
    let inbox = tempfile::tempdir()?;
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls]);
    let setup = setup.configured(|config| config.mailsim.record = Some(inbox.path().to_owned()));
    let cluster = setup.start_with(1).await?;
    by_grpc(&cluster).await?;
    let message = json!({
        "from": FROM, "to": TO, "cc": [CC], "bcc": BCC, "subject": "Hello", "text": "Thank you.\n", "tags": { "order": "1" },
    });
    let http = Http::new(&cluster.url()?, cluster.key(0)?)?;
    http.call("POST /v1/messages", &message).await?;
    by_smtp(&cluster).await?;
    let own_copy = json!({ "from": FROM, "recipients": ["Zoe <zoe@gmail.example>"], "subject": "Own", "text": "Hi\n" });
    http.call("POST /v1/messages", &own_copy).await?;

    let mut events = BTreeMap::new();
    let mut watched = cluster.api(0)?.events().await?;
    while events.len() < 2 * 10 {
        let event = tokio::time::timeout(PATIENCE, watched.try_next()).await??;
        let event = event.context("the watch ended")?;
        events.insert(event.id.clone(), event);
    }
    let summary = |event: &Event| {
        (event.recipient.clone(), event.kind(), event.class, event.tags.get("order").cloned())
    };
    let mut expected = BTreeMap::new();
    for (name, count) in [("ann", 3), ("bob", 3), ("eve", 3), ("zoe", 1)] {
        for kind in [EventKind::Accepted, EventKind::Delivered] {
            let order = (name != "zoe").then(|| "1".to_owned());
            expected.insert((format!("{name}@gmail.example"), kind, 1, order), count);
        }
    }
    assert_eq!(counted(events.values().map(summary)), expected);
    let expected = BTreeMap::from([
        (format!("{FROM}|{TO}|{CC}|-|Hello|Thank you."), 9),
        (format!("{FROM}|Zoe <zoe@gmail.example>|-|-|Own|Hi"), 1),
    ]);
    assert_eq!(counted(received(inbox.path())?), expected);
    cluster.finish().await
}

async fn by_grpc(cluster: &Cluster) -> anyhow::Result<()> {
    let request = SubmitRequest {
        content: Some(Content::Parts(MessageParts {
            from: FROM.into(),
            to: vec![TO.into()],
            cc: vec![CC.into()],
            bcc: vec![BCC.into()],
            subject: "Hello".into(),
            text: "Thank you.\n".into(),
            ..MessageParts::default()
        })),
        tags: [("order".into(), "1".into())].into(),
        ..SubmitRequest::default()
    };
    cluster.api(0)?.submit(request).await?;
    Ok(())
}

async fn by_smtp(cluster: &Cluster) -> anyhow::Result<()> {
    let mut smtp = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    smtp.log_in("acme", cluster.key(0)?).await?;
    smtp.grant("MAIL FROM:<orders@acme.example>\r\n").await?;
    for recipient in ["ann@gmail.example", CC, BCC] {
        smtp.grant(format!("RCPT TO:<{recipient}>\r\n")).await?;
    }
    smtp.grant("DATA\r\n").await?;
    let header = format!(
        "From: {FROM}\r\nTo: {TO}\r\nCc: {CC}\r\nBcc: {BCC}\r\nSubject: Hello\r\nX-Postrider-Tags: order=1"
    );
    smtp.grant(format!("{header}\r\n\r\nThank you.\r\n.\r\n")).await?;
    Ok(())
}

/// What a reader sees of each message that the simulator has received.
pub(super) fn received(inbox: &Path) -> anyhow::Result<Vec<String>> {
    let mut messages = Vec::new();
    for file in std::fs::read_dir(inbox)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "eml") {
            let bytes = std::fs::read(path)?;
            let message = MessageParser::default().parse(&bytes).context("parse")?;
            let fields = ["From", "To", "Cc", "Bcc", "Subject"]
                .map(|name| message.header_raw(name).unwrap_or("-").trim());
            let text = message.body_text(0).unwrap_or_default();
            messages.push(format!("{}|{}", fields.join("|"), text.trim()));
        }
    }
    Ok(messages)
}

pub(super) fn counted<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }
    counts
}
