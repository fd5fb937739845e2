//! A connection carries messages up to its limit. An idle connection stays open for a while, and
//! then closes with QUIT.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::v1::EventKind;
use mailsim::config::Tls;
use tests::{PATIENCE, Setup, deliver_all, eventually, letter, odd_provider};

use crate::PROGRAM;

const MESSAGES: usize = 22;
const PER_CONNECTION: usize = 5;
const IDLE: Duration = Duration::from_secs(8);

#[tokio::test]
async fn connections_close_when_used_up_or_idle() -> anyhow::Result<()> {
    let record = tempfile::tempdir()?;
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.limits.connections = 1;
        config.delivery.limits.messages_per_connection = PER_CONNECTION as u32;
        config.delivery.idle_timeout = format!("{}s", IDLE.as_secs());
        config.mailsim.record = Some(record.path().to_owned());
        config.mailsim.providers = vec![odd_provider("once", Tls::Off, "")];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let letters = |count| (0..count).map(|number| letter(&format!("m{number}@once.example")));
    let ended = deliver_all(&api, letters(MESSAGES).collect(), PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered));
    let mut sessions: BTreeMap<String, usize> = BTreeMap::new();
    for entry in cluster.ledger()? {
        *sessions.entry(entry.session).or_default() += 1;
    }
    // On a busy machine a connection may close earlier, because its slot was not renewed in time.
    assert_eq!(sessions.values().max(), Some(&PER_CONNECTION), "{sessions:?}");
    let (last, _) = sessions.last_key_value().unwrap();
    assert!(!has_quit(record.path(), last)?, "it was not kept");
    eventually("the last connection is closed", PATIENCE, async || {
        Ok(has_quit(record.path(), last)?.then_some(()))
    })
    .await?;
    cluster.finish().await
}

/// One message every two seconds, which is longer than a connection stays open. Servers disconnect
/// idle clients.
const LIMIT: &str = "30/min";
const LIMITED: usize = 7;

#[tokio::test]
async fn rate_limited_idle_connections_are_closed() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.limits.connections = 4;
        config.delivery.limits.rate = LIMIT.into();
        config.delivery.idle_timeout = "50ms".into();
    });
    let cluster = setup.start_with(1).await?;
    let letters = (0..LIMITED).map(|number| letter(&format!("m{number}@gmail.example")));
    let ended = deliver_all(&cluster.api(0)?, letters.collect(), PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered));
    let ledger = cluster.ledger()?;
    let sessions: BTreeSet<&str> = ledger.iter().map(|entry| &*entry.session).collect();
    // On a busy machine some messages may take until the next is due.
    assert!(sessions.len() > LIMITED / 2, "{ledger:?}");
    cluster.finish().await
}

/// Whether the client has ended `session`.
fn has_quit(record: &Path, session: &str) -> anyhow::Result<bool> {
    let said = std::fs::read(record.join(format!("once-{session}.in")))?;
    Ok(said.ends_with(b"QUIT\r\n"))
}
