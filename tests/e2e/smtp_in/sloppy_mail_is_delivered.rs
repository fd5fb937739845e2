//! What Postfix accepts from its own clients, Postrider delivers: well-formed, with the same text,
//! and with a valid signature. Only the rule for From makes a difference here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use api::v1::SubmitRequest;
use ingest::config::{ListenerTls, RawNetwork};
use mail_parser::MessageParser;
use mailsim::ledger::{Entry, Outcome};
use sha2::{Digest as _, Sha256};
use tests::{Cluster, Dialogue, PATIENCE, Postfix, Setup, eventually, raw};
use tokio::net::TcpStream;

use crate::PROGRAM;
use crate::support::sloppy_sessions;
use crate::support::sloppy_sessions::{RECIPIENT, SENDER, Session};

/// How a message is submitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Data,
    Bdat,
    Grpc,
}

#[tokio::test]
async fn sloppy_mail_is_delivered() -> anyhow::Result<()> {
    let records = tempfile::tempdir()?;
    let mut cluster = cluster(records.path()).await?;
    cluster.stack()?.start_feedback().await?;
    let contents = sloppy_sessions::contents();
    let commands = sloppy_sessions::commands();
    let ways = [Way::Data, Way::Bdat, Way::Grpc];
    for session in sloppy_sessions::refused() {
        for way in ways {
            let answer = submit(&cluster, &session, way).await?;
            let refusal = answer.err().context(recipient(&session, way))?;
            ensure!(refusal.contains("From field"), "{}: {refusal}", session.name);
        }
    }
    let by_all_ways = contents.iter().flat_map(|session| ways.map(|way| (session, way)));
    let by_data = commands.iter().map(|session| (session, Way::Data));
    let sent: Vec<(&Session, Way)> = by_all_ways.chain(by_data).collect();
    for (session, way) in &sent {
        let answer = submit(&cluster, session, *way).await?;
        assert_eq!(answer, Ok(()), "{}", recipient(session, *way));
    }
    let arrived = arrivals(&cluster, records.path(), sent.len()).await?;
    for (session, way) in sent {
        let recipient = recipient(session, way);
        let (entry, content) = arrived.get(&recipient).context(recipient.clone())?;
        let checked = check_signatures(entry).and_then(|()| check_content(session, content));
        checked.with_context(|| format!("{recipient}: {}", content.escape_ascii()))?;
    }
    sloppy_reports_are_read(&mut cluster).await?;
    cluster.finish().await
}

/// Bounces a delivered message once for each kind of line end. Each bounce becomes an event.
async fn sloppy_reports_are_read(cluster: &mut Cluster) -> anyhow::Result<()> {
    let server = TcpStream::connect(cluster.stack()?.feedback_address()?).await?;
    let mut client = Dialogue::begin(server).await?;
    client.grant("HELO mx.gmail.example\r\n").await?;
    let mut delivered = cluster.ledger()?;
    delivered.retain(|entry| entry.sender.ends_with("@bounces.acme.example"));
    let line_ends = ["\n", "\r", "\r\r\n", "\0\r\n"];
    for (line_end, Entry { sender, recipient, .. }) in line_ends.iter().zip(delivered) {
        let report = format!(
            "Content-Type: multipart/report; report-type=delivery-status; boundary=x\n\n--x\n\
             Content-Type: message/delivery-status\n\nReporting-MTA: dns; mx.gmail.example\n\n\
             Final-Recipient: rfc822; {recipient}\nAction: failed\nStatus: 5.1.1\n\n--x--\n"
        );
        client.grant("MAIL FROM:<>\r\n").await?;
        client.grant(format!("RCPT TO:<{sender}>\r\n")).await?;
        client.grant("DATA\r\n").await?;
        client.grant(stuffed(report.replace('\n', line_end).as_bytes())).await?;
    }
    let events = cluster.api(0)?.reported(line_ends.len()).await?;
    ensure!(events.iter().all(|event| event.is_dead_address), "{events:?}");
    Ok(())
}

/// The control: the same sessions with a real Postfix. Its receiver reads the same text, apart
/// from the white space that Postfix adds to long lines.
#[tokio::test]
#[ignore = "needs Debian's Postfix and root; run by `make interop WHAT=clients`"]
async fn postfix_delivers_the_same_sessions() -> anyhow::Result<()> {
    let records = tempfile::tempdir()?;
    let mut cluster = cluster(records.path()).await?;
    // The accounts that Postfix changes to must reach their files.
    let open = std::fs::Permissions::from_mode(0o755);
    let directory = tempfile::Builder::new().permissions(open).tempdir()?;
    // The first simulated provider, which refuses a sender such as www-data@web1.
    let port = cluster.stack()?.mx_port();
    let relay = format!("relayhost = [127.0.1.1]:{port}\nappend_dot_mydomain = yes\n");
    let postfix = Postfix::start(directory.path(), &relay).await?;
    let server = SocketAddr::from(([127, 0, 0, 1], postfix.port));
    let tables =
        [sloppy_sessions::contents(), sloppy_sessions::commands(), sloppy_sessions::refused()];
    let sessions: Vec<&Session> = tables.iter().flatten().collect();
    for session in &sessions {
        let reply = converse(server, session, Way::Data).await?;
        ensure!(reply.starts_with("250 "), "{}: {reply}", session.name);
    }
    let arrived = arrivals(&cluster, records.path(), sessions.len()).await?;
    let differs = |session: &&Session| {
        let (_, content) = &arrived[&recipient(session, Way::Data)];
        let words = |text: &str| text.split_whitespace().collect::<String>();
        !read(content).is_ok_and(|(.., text)| words(&text) == words(&session.text))
    };
    let different: Vec<&str> =
        sessions.into_iter().filter(differs).map(|session| session.name).collect();
    // Postfix passes a NUL on, which the receiver refuses. It breaks a long line inside a UTF-8
    // character, and takes a byte order mark for text.
    assert_eq!(different, ["nul-in-text", "long-8bit", "byte-order-mark"]);
    postfix.stop().await?;
    cluster.finish().await
}

/// A cluster with the sending domain acme.example. Its receivers store messages in `records`.
async fn cluster(records: &Path) -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::None]);
    let setup = setup.configured(|config| {
        config.mailsim.record = Some(records.to_owned());
        config
            .ingest
            .smtp
            .networks
            .push(RawNetwork { network: "127.0.0.1".into(), tenant: "acme".into() });
    });
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    Ok(cluster)
}

fn recipient(session: &Session, way: Way) -> String {
    format!("{}.{way:?}@gmail.example", session.name).to_lowercase()
}

/// Submits the message to Postrider. The inner error is its refusal.
async fn submit(
    cluster: &Cluster,
    session: &Session,
    way: Way,
) -> anyhow::Result<Result<(), String>> {
    if way == Way::Grpc {
        let request = SubmitRequest {
            sender: SENDER.into(),
            ..raw(&recipient(session, way), session.content.clone())
        };
        let answer = cluster.api(0)?.submit(request).await;
        return Ok(answer.map(drop).map_err(|status| status.message().to_owned()));
    }
    let reply = converse(cluster.smtp_by(ListenerTls::None)?, session, way).await?;
    Ok(reply.starts_with("250 ").then_some(()).ok_or(reply))
}

/// Runs the session with `server`, and returns the reply to its message.
async fn converse(server: SocketAddr, session: &Session, way: Way) -> anyhow::Result<String> {
    let mut client = Dialogue::begin(TcpStream::connect(server).await?).await?;
    for command in &session.commands {
        let command = command.replace(RECIPIENT, &recipient(session, way));
        client.grant(command).await.context(session.name)?;
    }
    let content = &session.content;
    if way == Way::Bdat {
        let command = format!("BDAT {} LAST\r\n", content.len());
        return client.ask([command.as_bytes(), content].concat()).await;
    }
    client.grant("DATA\r\n").await?;
    client.ask(stuffed(content)).await
}

/// Encodes `content` for DATA as Python's smtplib does: a dot is doubled after every LF.
fn stuffed(content: &[u8]) -> Vec<u8> {
    let mut wire = Vec::new();
    for line in content.split_inclusive(|byte| *byte == b'\n') {
        wire.extend(line.first().filter(|byte| **byte == b'.'));
        wire.extend_from_slice(line);
    }
    if !wire.is_empty() && !wire.ends_with(b"\r\n") {
        wire.extend_from_slice(b"\r\n");
    }
    [&wire[..], b".\r\n"].concat()
}

/// Waits for `count` messages, and returns each one's ledger entry and content by recipient. The
/// content of a refused message is empty.
async fn arrivals(
    cluster: &Cluster,
    records: &Path,
    count: usize,
) -> anyhow::Result<BTreeMap<String, (Entry, Vec<u8>)>> {
    let entries = eventually("all messages arrive", PATIENCE, async || {
        let mut entries = cluster.ledger()?;
        entries.retain(|entry| entry.recipient.ends_with("@gmail.example"));
        Ok((entries.len() >= count).then_some(entries))
    })
    .await?;
    ensure!(entries.len() == count, "{} messages arrived", entries.len());
    let mut contents = BTreeMap::new();
    for file in std::fs::read_dir(records)? {
        let content = std::fs::read(file?.path())?;
        let digest = Sha256::digest(&content);
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        contents.insert(digest, content);
    }
    let with_content = |entry: Entry| {
        let content = entry.sha256.as_ref().and_then(|digest| contents.get(digest));
        let content = content.cloned().unwrap_or_default();
        (entry.recipient.clone(), (entry, content))
    };
    Ok(entries.into_iter().map(with_content).collect())
}

fn check_signatures(entry: &Entry) -> anyhow::Result<()> {
    ensure!(entry.outcome == Outcome::Accepted, "{entry:?}");
    let signatures = &entry.authentication.as_ref().context("no results")?.signatures;
    let are_valid = signatures.values().all(|result| result == "pass");
    ensure!(are_valid && !signatures.is_empty(), "{signatures:?}");
    Ok(())
}

/// Checks that `content` is well-formed (RFC 5322), and that its reader sees what was meant. The
/// receiver has already refused bare line ends and NUL.
fn check_content(session: &Session, content: &[u8]) -> anyhow::Result<()> {
    let longest = content.split(|byte| *byte == b'\n').map(<[u8]>::len).max();
    ensure!(longest <= Some(999), "a line is too long");
    let content_text = String::from_utf8_lossy(content).to_ascii_lowercase();
    let (header, _) = content_text.split_once("\r\n\r\n").context("no empty line")?;
    let mut names = Vec::new();
    for line in header.lines().filter(|line| !line.starts_with([' ', '\t'])) {
        let (name, _) = line.split_once(':').context("a line is not a field")?;
        ensure!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name:?}");
        names.push(name);
    }
    let count = |name| names.iter().filter(|found| **found == name).count();
    ensure!(["from", "date", "message-id"].map(count) == [1; 3], "{names:?}");
    ensure!(count("to") <= 1 && count("subject") <= 1, "{names:?}");
    let (from, subject, text) = read(content)?;
    ensure!(from == [SENDER], "From: {from:?}");
    ensure!(subject == session.subject, "Subject: {subject:?}");
    ensure!(text == session.text, "text: {text:?}");
    Ok(())
}

/// The From addresses, the subject and the text of the last part, as a mail program reads them.
fn read(content: &[u8]) -> anyhow::Result<(Vec<String>, String, String)> {
    let message = MessageParser::new().parse(content).context("not a message")?;
    let from = message.from().into_iter().flat_map(|from| from.iter());
    let from = from.map(|mailbox| mailbox.address().unwrap_or_default().to_owned());
    let text = message.parts.last().map(|part| part.contents()).unwrap_or_default();
    Ok((
        from.collect(),
        message.subject().unwrap_or_default().to_owned(),
        String::from_utf8_lossy(text).trim_end().to_owned(),
    ))
}
