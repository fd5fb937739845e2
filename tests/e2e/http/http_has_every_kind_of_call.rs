//! Single calls, batches, streams, imports and events work over HTTP, and are safe to repeat.

use std::collections::BTreeSet;

use anyhow::Context as _;
use reqwest::Response;
use serde_json::{Value, json};
use tests::{Http, HttpAnswer, PATIENCE, Setup, eventually};

use crate::PROGRAM;

/// The answer to this batch is too large to be converted at once.
const BATCH: usize = 150;

fn message(name: &str) -> Value {
    json!({ "from": "a@acme.example", "to": format!("{name}@gmail.example"), "text": "Hi" })
}

#[tokio::test]
async fn http_has_every_kind_of_call() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let http = Http::new(&cluster.url()?, cluster.key(0)?)?;
    events_continue_after_their_last_id(&http).await?;
    let ids = submit_with_keys(&http).await?;
    assert_eq!(ids.len(), 1 + BATCH + 2);
    assert_eq!(submit_with_keys(&http).await?, ids);
    let reused = http.request("POST /v1/messages")?.header("idempotency-key", "one");
    let reused = HttpAnswer::to(reused.body(message("other").to_string())).await?;
    assert_eq!(reused.status, 409, "{reused:?}");
    suppressions_are_imported_and_removed(&http).await?;
    let served = http.request("GET /v1/openapi.json")?.send().await?;
    assert!(served.text().await? == ingest::openapi());
    cluster.finish().await
}

/// Submits a large message, a batch and a stream, and returns the ids.
async fn submit_with_keys(http: &Http) -> anyhow::Result<BTreeSet<String>> {
    let post = async |route, key, body: String| {
        let request = http.request(route)?.header("idempotency-key", key);
        anyhow::Ok(request.body(body).send().await?.text().await?)
    };
    let mut large = message("large");
    large["text"] = "A line, with \"quotes\".\n".repeat(4000).into();
    let one: Value =
        serde_json::from_str(&post("POST /v1/messages", "one", large.to_string()).await?)?;
    let mut ids = vec![one["message_id"].clone()];

    let mut messages = vec![message("batch"); BATCH];
    let odd =
        [json!({ "to": [null] }), json!({ "tags": { "a": [] } }), json!({ "body": "" }), json!(7)];
    messages.splice(1..1, odd);
    let batch = json!({ "messages": messages });
    let batch: Value =
        serde_json::from_str(&post("POST /v1/messages/batch", "batch", batch.to_string()).await?)?;
    let mut results = batch["results"].as_array().context("no results")?.clone();
    let details = ["to[0]: must", "tags: must", "message: unknown", "message: must"];
    for (result, detail) in results.drain(1..5).zip(details) {
        let found = result["refused"]["detail"].as_str().unwrap_or_default();
        assert!(found.starts_with(detail), "{result}");
    }
    ids.extend(results.iter().map(|result| result["accepted"]["message_id"].clone()));

    let lines = [large, message("small")].map(|message| json!({ "message": message }));
    let odd = json!({ "reference": "odd", "message": { "subject": 1 } });
    let lines = format!("{}\r\n\n{odd}\n{}\n{{\"mesage\": 1}}", lines[0], lines[1]);
    let answers = post("POST /v1/messages/stream", "stream", lines).await?;
    let mut answers: Vec<Value> =
        answers.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let last = answers.pop().context("no answer")?;
    assert_eq!(last["error"]["errors"][0]["field"], "lines[3]", "{last}");
    let odd = answers.iter().position(|it| it["reference"] == "odd");
    let odd = answers.remove(odd.context("the odd message has no answer")?);
    assert_eq!(odd["result"]["refused"]["detail"], "subject: must be a string");
    ids.extend(answers.iter().map(|answer| answer["result"]["accepted"]["message_id"].clone()));
    Ok(ids.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}

async fn events_continue_after_their_last_id(http: &Http) -> anyhow::Result<()> {
    let route = "GET /v1/events?kinds=accepted,bounced&since=1970-01-01T00:00:00Z";
    let mut watched = http.request(route)?.send().await?;
    assert_eq!(watched.headers()["content-type"], "text/event-stream");
    let mut cursor = String::new();
    for name in ["first", "second", "third"] {
        http.call("POST /v1/messages", &message(name)).await?;
        let text = read_until(&mut watched, &format!("{name}@")).await?;
        if name == "second" {
            let id = text.lines().find_map(|line| line.strip_prefix("id: "));
            cursor = id.context("no id")?.to_owned();
        }
    }
    let again = http.request(&format!("{route}&until_now=true"))?;
    let again = again.header("last-event-id", cursor).send().await?.text().await?;
    assert!(again.contains("third@") && !again.contains("first@"), "{again}");
    Ok(())
}

/// Reads whole events until one has `text`.
async fn read_until(events: &mut Response, text: &str) -> anyhow::Result<String> {
    let mut read = String::new();
    while !(read.contains(text) && read.ends_with("\n\n")) {
        read += std::str::from_utf8(&events.chunk().await?.context("the events ended")?)?;
    }
    Ok(read)
}

async fn suppressions_are_imported_and_removed(http: &Http) -> anyhow::Result<()> {
    let addresses = json!({ "addresses": [{ "recipient": "a+b/c@gmail.example" }, { "line": 2, "recipient": "bob" }] });
    let imported = http.call("POST /v1/suppressions/import", &addresses).await?;
    assert_eq!((&imported["stored"], &imported["refused"][0]["line"]), (&json!(1), &json!(2)));
    eventually("the address is listed", PATIENCE, async || {
        let why = http.call("GET /v1/suppressions/a+b%2Fc@gmail.example", &Value::Null).await?;
        Ok((why["suppressions"][0]["reason"] == "manual").then_some(()))
    })
    .await?;
    let removed = http
        .call("DELETE /v1/suppressions/a+b%2Fc%40gmail.example?scope=all", &Value::Null)
        .await?;
    assert_eq!(removed, json!({ "removed": 1 }));
    Ok(())
}
