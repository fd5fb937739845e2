//! A request that is refused gets problem details with the field and the remedy, and queues nothing.

use anyhow::Context as _;
use serde_json::{Value, json};
use tests::{ADMIN_KEY, Cluster, Http, HttpAnswer, PATIENCE, Setup};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::PROGRAM;
use crate::support::drained::jobs;

const SEND: &str = "POST /v1/messages";

/// The route, the body, the status, and the beginning of the detail.
#[rustfmt::skip]
const CASES: [(&str, &str, u16, &str); 14] = [
    (SEND, r#"{"class": "blk"}"#, 400, r#"class: unknown value "blk"; use one of: transactional, bulk"#),
    (SEND, r#"{"body": "Hi"}"#, 400, r#"request: unknown field "body"; use one of: from, to, cc"#),
    (SEND, r#"{"to": ["a@b.example", 5]}"#, 400, "to[1]: must be a string"),
    (SEND, r#"{"send_at": "soon"}"#, 400, "send_at: must be a time such as"),
    (SEND, r#"{"to": "#, 400, "request: is not valid JSON"),
    (SEND, "to=ann@gmail.example", 400, "request: must be a JSON object"),
    (SEND, r#"{"from": "a@acme.example", "to": "bob", "text": "Hi"}"#, 400, r#"to[0]: "bob" "#),
    (SEND, r#"{"from": "a@acme.example", "text": "Hi"}"#, 400, "recipients: is empty; give at least one address, here or in to"),
    (SEND, r#"{"from": "a@acme.example", "text": "Hi", "recipients": "a@b.example", "bcc": "c@b.example"}"#, 400, "bcc: cannot be combined"),
    ("POST /v1/messages/batch", r#"{"messages": {}}"#, 400, "messages: must be an array"),
    ("POST /v1/domains/a.example/verify", r#"{"name": "b.example"}"#, 400, r#"request: "name" is given twice"#),
    ("POST /v1/tenants", r#"{"name": "globex"}"#, 403, "this needs an admin key"),
    ("GET /v1/messages", "", 405, "this path does not support the method; use POST"),
    ("POST /messages", "", 404, "there is no such route; send mail with POST /v1/messages"),
];

#[tokio::test]
async fn a_bad_request_says_what_to_correct() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    let http = Http::new(&cluster.url()?, cluster.key(0)?)?;
    for (route, body, status, detail) in CASES {
        let answer = HttpAnswer::to(http.request(route)?.body(body)).await?;
        let found = answer.json["detail"].as_str().unwrap_or_default();
        assert!(answer.status == status && found.starts_with(detail), "{body}: {answer:?}");
        assert_eq!(answer.headers["content-type"], "application/problem+json");
        if status == 400 {
            assert_eq!(answer.json["errors"][0]["field"].as_str(), detail.split(':').next());
        }
    }
    let many = format!("{{\"to\": [{}0]}}", "0,".repeat(250_000));
    assert_eq!(HttpAnswer::to(http.request(SEND)?.body(many)).await?.status, 413);
    let long = format!("{SEND}?recipients={}", "a@b.example,".repeat(100));
    let answer = HttpAnswer::to(http.request(&long)?).await?;
    let detail = answer.json["detail"].as_str().unwrap_or_default();
    assert!(detail.contains("too long a query"), "{answer:?}");
    // These are answered although their bodies never come.
    assert_eq!(status_of_head(&cluster, "no such key", 1000).await?, "401");
    assert_eq!(status_of_head(&cluster, cluster.key(0)?, 1 << 30).await?, "413");
    assert_eq!(jobs(cluster.nats_url()?).await?.values().sum::<u64>(), 0);

    a_quota_says_when_to_retry(&cluster, &http).await?;
    cluster.finish().await
}

async fn status_of_head(cluster: &Cluster, key: &str, length: usize) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(cluster.url()?.trim_start_matches("http://")).await?;
    let head = format!(
        "{SEND} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {key}\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    let line = tokio::time::timeout(PATIENCE, BufReader::new(stream).lines().next_line()).await??;
    let line = line.context("no answer")?;
    Ok(line.split(' ').nth(1).unwrap_or_default().to_owned())
}

async fn a_quota_says_when_to_retry(cluster: &Cluster, http: &Http) -> anyhow::Result<()> {
    let admin = Http::new(&cluster.url()?, ADMIN_KEY)?;
    let quotas = json!({ "quotas": { "messages_per_day": 1 } });
    admin.call("PATCH /v1/tenants/acme", &quotas).await?;
    let message = json!({ "from": "a@acme.example", "to": "ann@gmail.example", "text": "Hi" });
    let refused = tests::eventually("the quota is used up", PATIENCE, async || {
        let answer = HttpAnswer::to(http.request(SEND)?.body(message.to_string())).await?;
        Ok((answer.status != 200).then_some(answer))
    });
    let refused = refused.await?;
    assert_eq!((refused.status, &refused.json["reason"]), (429, &Value::from("QUOTA_EXCEEDED")));
    let seconds: u32 = refused.headers["retry-after"].to_str()?.parse()?;
    assert!((1..=86_400).contains(&seconds), "{seconds}");
    Ok(())
}
