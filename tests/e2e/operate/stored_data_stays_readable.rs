//! This build starts on the configuration and the data of each release. It gives the same answers, and sends the mail
//! that was waiting. `tests/fixtures/make.py` says what a fixture holds.

use std::path::Path;

use anyhow::{Context as _, ensure};
use mailsim::ledger::Outcome;
use postrider::config::RawConfig;
use postrider::local::Service;
use serde_json::{Map, Value};
use tests::{Cluster, PATIENCE, Setup, eventually};
use tokio::process::Command;

use crate::PROGRAM;

#[tokio::test]
async fn the_data_of_0_1_0_is_found_and_its_mail_is_sent() -> anyhow::Result<()> {
    upgrade_from("0.1.0").await
}

async fn upgrade_from(version: &str) -> anyhow::Result<()> {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(version);
    let expected: Value = serde_json::from_slice(&std::fs::read(fixture.join("expected.json"))?)?;
    let part = |name: &str| expected[name].as_object().context("a part is missing");
    let copy = tempfile::tempdir()?;
    let inbox = tempfile::tempdir()?;
    let mut cluster = start_on(&fixture, copy.path(), inbox.path()).await?;

    cluster.stack()?.start_ingest().await?;
    answers_are(&cluster, part("before")?).await?;

    cluster.stack()?.start_feedback().await?;
    cluster.start_service(&Service::new("events", "events-service"))?;
    cluster.start_workers(1).await?;
    eventually("the deferred mail is due", PATIENCE, async || {
        Ok(cluster.administer("retry --tenant shop").await.ok())
    })
    .await?;
    answers_are(&cluster, part("after")?).await?;
    only_this_arrives(&cluster, inbox.path(), part("arrivals")?).await?;
    cluster.finish().await
}

/// Unpacks the fixture into `copy`, and starts the servers on it.
async fn start_on(fixture: &Path, copy: &Path, inbox: &Path) -> anyhow::Result<Cluster> {
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixture.join("data.tar.gz")).current_dir(copy);
    ensure!(tar.status().await?.success(), "the fixture was not unpacked");
    let text = std::fs::read_to_string(fixture.join("postrider.toml"))?;
    let mut old: RawConfig = toml::from_str(&text).context("read the old configuration")?;
    old.domains.secret_file = copy.join("secret").display().to_string();
    old.mailsim.record = Some(inbox.to_owned());

    let setup = Setup::new(PROGRAM).configured(|config| *config = old).administered();
    // Three days after the fixture was made, the nats-server drops the position of the webhooks in the events.
    let setup = setup.allowing("webhook has missed events; replay them");
    let mut cluster = setup.storing_in(vec![copy.join("nats")]).with_postgres().start().await?;
    // The key of the harness would add a tenant.
    cluster.reconfigure(|config| config.ingest.api_keys.clear())?;
    std::fs::copy(copy.join("senders.zone"), cluster.stack()?.zone_file())?;
    let load = format!("\\include '{}'", copy.join("log.sql").display());
    cluster.postgres()?.query(&load).await?;
    Ok(cluster)
}

/// Waits until each command prints what is expected of it.
async fn answers_are(cluster: &Cluster, answers: &Map<String, Value>) -> anyhow::Result<()> {
    for (command, expected) in answers {
        let mut last = String::new();
        let answered = eventually(command, PATIENCE, async || {
            let printed = cluster.administer(&format!("{command} -o json")).await;
            last = printed.unwrap_or_else(|error| format!("{error:#}"));
            let lines: Result<Vec<Value>, _> = last.lines().map(serde_json::from_str).collect();
            Ok(lines.is_ok_and(|lines| includes(&Value::Array(lines), expected)).then_some(()))
        })
        .await;
        answered.with_context(|| format!("expected {expected}, found {last}"))?;
    }
    Ok(())
}

/// Whether `found` equals `expected`, apart from fields that only `found` has.
fn includes(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, field)| includes(&found[name.as_str()], field))
        }
        (Value::Array(found), Value::Array(items)) => {
            found.len() == items.len()
                && found.iter().zip(items).all(|(found, item)| includes(found, item))
        }
        _ => found == expected,
    }
}

/// Each recipient in `texts` gets one message, with her text, and signed with the stored key. Nobody else gets one.
async fn only_this_arrives(
    cluster: &Cluster,
    inbox: &Path,
    texts: &Map<String, Value>,
) -> anyhow::Result<()> {
    for (recipient, text) in texts {
        let text = text.as_str().context("a text is a string")?;
        eventually(&format!("{recipient} gets {text:?}"), PATIENCE, async || {
            for file in std::fs::read_dir(inbox)? {
                let mail = String::from_utf8_lossy(&std::fs::read(file?.path())?).into_owned();
                if mail.contains(recipient.as_str()) && mail.contains(text) {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await?;
    }
    let entries = eventually("the ledger has all mail", PATIENCE, async || {
        Ok(Some(cluster.ledger()?).filter(|entries| entries.len() >= texts.len()))
    })
    .await?;
    ensure!(entries.len() == texts.len(), "other mail was sent: {entries:#?}");
    for entry in entries {
        let is_signed = entry.authentication.as_ref().is_some_and(|results| results.dkim == "pass");
        ensure!(entry.outcome == Outcome::Accepted && is_signed, "{entry:?}");
    }
    Ok(())
}
