//! An SMTP client sends any sequence of line ends and dots, by DATA or BDAT. Ingest accepts exactly
//! one message, and reads no part of it as a command.

use std::collections::BTreeMap;

use anyhow::ensure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ingest::config::{ListenerTls, RawNetwork};
use mailsim::ledger::Outcome;
use tests::{Cluster, Dialogue, Setup, around, canonical, line_ends_and_dots, sized};
use tokio::net::TcpStream;

use crate::PROGRAM;
use crate::support::drained::drained;

/// The maximum string length: that of CRLF, a dot and CRLF, or more in `make proof`.
const LENGTH: u32 = 5;
const PROOF_LENGTH: u32 = 9;
/// Clients that send at once.
const CONCURRENCY: usize = 25;

#[derive(Debug, Clone, Copy)]
enum Way {
    Data,
    Bdat,
}

#[tokio::test]
async fn inbound_smtp_smuggling_fails() -> anyhow::Result<()> {
    no_string_smuggles(Way::Data).await
}

#[tokio::test]
async fn inbound_smuggling_by_bdat_fails() -> anyhow::Result<()> {
    no_string_smuggles(Way::Bdat).await
}

async fn no_string_smuggles(way: Way) -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::None]).configured(|config| {
        config
            .ingest
            .smtp
            .networks
            .push(RawNetwork { network: "127.0.0.1".into(), tenant: "acme".into() });
    });
    let cluster = setup.start_with(1).await?;
    let strings = line_ends_and_dots(sized(LENGTH, PROOF_LENGTH)).enumerate();
    let sending = strings.map(|(id, string)| submit_string(&cluster, way, id, string));
    let sending = stream::iter(sending).buffer_unordered(CONCURRENCY);
    let mut expected: BTreeMap<String, u64> = sending.try_collect().await?;
    drained(cluster.nats_url()?).await?;
    let mut added = None;
    for entry in cluster.ledger()? {
        // An unexpected recipient, or one that got two messages, is not in the map.
        let Some(size) = expected.remove(&entry.recipient) else {
            panic!("nobody wrote this: {entry:?}");
        };
        assert_eq!(entry.outcome, Outcome::Accepted);
        // All have the same Received field, but for its digits.
        let more = entry.size.unwrap_or_default() - size;
        assert_eq!(*added.get_or_insert(more), more, "{entry:?}");
    }
    assert!(expected.is_empty(), "accepted and lost: {expected:?}");
    cluster.finish().await
}

/// Sends a message that contains `string`. Returns the recipient and the
/// expected size in bytes.
async fn submit_string(
    cluster: &Cluster,
    way: Way,
    id: usize,
    string: Vec<u8>,
) -> anyhow::Result<(String, u64)> {
    let recipient = format!("s{id}@gmail.example");
    let content = around(&string, id);
    let connection = TcpStream::connect(cluster.smtp_by(ListenerTls::None)?).await?;
    let mut client = Dialogue::begin(connection).await?;
    client.grant("EHLO client.example\r\n").await?;
    client.grant("MAIL FROM:<ann@acme.example>\r\n").await?;
    client.grant(format!("RCPT TO:<{recipient}>\r\n")).await?;
    let (reply, content) = match way {
        Way::Data => {
            client.grant("DATA\r\n").await?;
            let content = with_final_crlf(content);
            (client.ask(stuffed(&content)).await?, content)
        }
        Way::Bdat => {
            let command = format!("BDAT {} LAST\r\n", content.len());
            (client.ask([command.as_bytes(), &content].concat()).await?, content)
        }
    };
    // A server that had read part of it as commands would send more replies first.
    let next = client.ask("QUIT\r\n").await?;
    ensure!(
        reply.starts_with("250 ") && next.starts_with("221 "),
        "{:?}: {reply:?}, {next:?}",
        string.escape_ascii().to_string()
    );
    Ok((recipient, canonical(&content).len() as u64))
}

fn with_final_crlf(mut content: Vec<u8>) -> Vec<u8> {
    if !content.ends_with(b"\r\n") {
        content.extend_from_slice(b"\r\n");
    }
    content
}

/// Encodes `content` for DATA, with the final dot. A smuggler leaves a single dot after a bare line
/// end as it is, and hopes that it ends the message.
fn stuffed(content: &[u8]) -> String {
    let text = String::from_utf8_lossy(content);
    let lines = text.split_inclusive("\r\n").map(|line| {
        let dot = if line.starts_with('.') { "." } else { "" };
        format!("{dot}{}", line.replace("\n..", "\n..."))
    });
    lines.collect::<String>() + ".\r\n"
}
