//! A raw message with any sequence of line ends and dots arrives as one message. No part of it
//! becomes an SMTP command.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::ensure;
use delivery::config::RawChunking;
use mailsim::ledger::Outcome;
use sha2::{Digest as _, Sha256};
use tests::{Setup, around, canonical, deliver_all, line_ends_and_dots, raw, sized};

use crate::PROGRAM;

/// The maximum string length: that of CRLF, a dot and CRLF, or more in `make proof`.
const LENGTH: u32 = 5;
const PROOF_LENGTH: u32 = 9;
const TIMEOUT: Duration = Duration::from_secs(600);

#[tokio::test]
async fn outbound_smuggling_by_data_fails() -> anyhow::Result<()> {
    arrive(RawChunking::Never).await
}

#[tokio::test]
async fn outbound_smuggling_by_bdat_fails() -> anyhow::Result<()> {
    arrive(RawChunking::Offered).await
}

async fn arrive(chunking: RawChunking) -> anyhow::Result<()> {
    let longest = sized(LENGTH, PROOF_LENGTH);
    // With this many jobs, a busy machine renews job leases late.
    let setup = Setup::new(PROGRAM)
        .allowing("job leases not confirmed by the nats-server")
        .configured(|config| config.delivery.chunking = chunking);
    let cluster = setup.start_with(1).await?;
    let mut expected = HashMap::new();
    let mut requests = Vec::new();
    for (id, string) in line_ends_and_dots(longest).enumerate() {
        let content = around(&string, id);
        let recipient = format!("s{id}@gmail.example");
        expected.insert(recipient.clone(), (sha256(&canonical(&content)), string));
        requests.push(raw(&recipient, content));
    }
    let count = requests.len();
    let ended = deliver_all(&cluster.api(0)?, requests, TIMEOUT).await?;
    ensure!(ended.values().all(|kind| kind.as_str_name() == "EVENT_KIND_DELIVERED"));
    let ledger = cluster.ledger()?;
    assert_eq!(ledger.len(), count, "decisions on {count} recipients");
    for entry in ledger {
        // An unexpected recipient, or one that got two messages, is not in the map.
        let Some((digest, string)) = expected.remove(&entry.recipient) else {
            panic!("nobody wrote this: {entry:?}");
        };
        assert_eq!(entry.outcome, Outcome::Accepted, "{string:?}");
        assert_eq!(entry.sha256, Some(digest), "{string:?} arrived otherwise");
    }
    cluster.finish().await
}

fn sha256(content: &[u8]) -> String {
    let digest = Sha256::digest(content);
    digest.iter().map(|octet| format!("{octet:02x}")).collect()
}
