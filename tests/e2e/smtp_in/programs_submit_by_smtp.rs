//! Programs that speak SMTP submit as gRPC clients do, under TLS and with their tenant's API key.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use ingest::config::ListenerTls;
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use mailsim::ledger::Outcome;
use rustix::process::Signal;
use tests::{ADMIN_KEY, Cluster, PATIENCE, Setup, eventually};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::PROGRAM;

type Client = AsyncSmtpTransport<Tokio1Executor>;

/// Clients that send while ingest is killed.
const CLIENTS: usize = 20;
/// How long the queue is paused before it is killed.
const STANDSTILL: Duration = Duration::from_secs(1);

/// Sends to three recipients with each kind of port, mechanism and TLS version. Prints the results.
const SMTPLIB: &str = r#"
import smtplib, ssl, sys
starttls, implicit, certificate, password = sys.argv[1:]
for way, port in ("starttls", starttls), ("implicit", implicit):
    for mechanism in "plain", "login":
        for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
            context = ssl.create_default_context(cafile=certificate)
            context.minimum_version = context.maximum_version = version
            if way == "implicit":
                smtp = smtplib.SMTP_SSL("127.0.0.1", int(port), context=context)
            else:
                smtp = smtplib.SMTP("127.0.0.1", int(port))
                smtp.starttls(context=context)
            with smtp:
                smtp.ehlo()
                smtp.user, smtp.password = "acme", password
                smtp.auth(mechanism, getattr(smtp, "auth_" + mechanism))
                name = f"{way}-{mechanism}-{version.name.lower()}"
                everybody = [f"{name}@gmail.example", f"{name}@slow.example", "two@dots..example"]
                message = "From: shop@acme.example\r\nSubject: by smtplib\r\n\r\nThank you.\r\n"
                refused = smtp.sendmail("shop@acme.example", everybody, message)
                for address in everybody:
                    print(address, refused.get(address, [250])[0])
"#;

/// Sends until it is refused, with a line after the first message.
const REVOKED: &str = r#"
import smtplib, ssl, sys, time
port, certificate, password = sys.argv[1:]
with smtplib.SMTP("127.0.0.1", int(port)) as smtp:
    smtp.starttls(context=ssl.create_default_context(cafile=certificate))
    smtp.login("globex", password)
    deadline = None
    while deadline is None or time.monotonic() < deadline:
        try:
            smtp.sendmail("shop@globex.example", ["bob@gmail.example"], "From: shop@globex.example\r\n\r\nThank you.\r\n")
        except smtplib.SMTPSenderRefused as refused:
            sys.exit(print(refused.smtp_code))
        if deadline is None:
            print("sent", flush=True)
            sys.stdin.readline()
            deadline = time.monotonic() + 5
print("never refused")
"#;

fn client(cluster: &Cluster, kind: ListenerTls, mechanism: Mechanism) -> anyhow::Result<Client> {
    let certificate = std::fs::read(cluster.certificate()?)?;
    let tls = TlsParameters::builder("localhost".to_owned())
        .add_root_certificate(Certificate::from_pem(&certificate)?)
        .build_rustls()?;
    let tls = match kind {
        ListenerTls::Implicit => Tls::Wrapper(tls),
        ListenerTls::Starttls | ListenerTls::None => Tls::Required(tls),
    };
    let password = cluster.key(0)?.to_owned();
    Ok(Client::builder_dangerous("127.0.0.1")
        .port(cluster.smtp_by(kind)?.port())
        .tls(tls)
        .authentication(vec![mechanism])
        .credentials(Credentials::new("acme".to_owned(), password))
        .build())
}

/// Sends a message to `recipient`, and returns what the server said.
async fn send(client: &Client, recipient: &str) -> anyhow::Result<String> {
    let from = "shop@acme.example".parse()?;
    let envelope = Envelope::new(Some(from), vec![recipient.parse()?])?;
    let message = format!("From: shop@acme.example\r\nTo: {recipient}\r\n\r\nThank you.\r\n");
    let sent = client.send_raw(&envelope, message.as_bytes()).await?;
    Ok(sent.message().collect())
}

/// Waits until the mailboxes have all of these.
async fn arrive(cluster: &Cluster, recipients: &BTreeSet<String>) -> anyhow::Result<()> {
    eventually("what was answered 250 arrives", PATIENCE, async || {
        let entries = cluster.ledger()?.into_iter();
        let accepted = entries.filter(|entry| entry.outcome == Outcome::Accepted);
        let arrived: BTreeSet<String> = accepted.map(|entry| entry.recipient).collect();
        Ok(recipients.is_subset(&arrived).then_some(()))
    })
    .await
}

/// A cluster that takes messages by SMTP.
async fn cluster() -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls, ListenerTls::Implicit]);
    setup.administered().start_with(1).await
}

#[tokio::test]
async fn programs_submit_by_smtp() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    let mut expected = submitted_by_lettre(&cluster).await?;
    expected.extend(submitted_by_smtplib(&cluster).await?);
    arrive(&cluster, &expected).await?;
    assert_eq!(cluster.ledger()?.len(), expected.len(), "nothing else arrived");
    a_revoked_key_sends_nothing(&cluster).await?;
    cluster.finish().await
}

/// Sends one message for each kind of port and each mechanism. Returns the recipients.
async fn submitted_by_lettre(cluster: &Cluster) -> anyhow::Result<BTreeSet<String>> {
    let mut recipients = BTreeSet::new();
    for kind in [ListenerTls::Starttls, ListenerTls::Implicit] {
        for mechanism in [Mechanism::Plain, Mechanism::Login] {
            let recipient = format!("lettre{}@gmail.example", recipients.len());
            let said = send(&client(cluster, kind, mechanism)?, &recipient).await?;
            let id = said.split("queued as ").nth(1).context(said.clone())?;
            let id = id.split(';').next().unwrap_or_default().trim();
            let found = cluster.api(0)?.get(id).await?;
            assert_eq!(found.jobs.len(), 1, "{said}");
            recipients.insert(recipient);
        }
    }
    Ok(recipients)
}

/// Like `submitted_by_lettre`, but with Python, which can disable TLS 1.3.
async fn submitted_by_smtplib(cluster: &Cluster) -> anyhow::Result<BTreeSet<String>> {
    let port = |kind| anyhow::Ok(cluster.smtp_by(kind)?.port().to_string());
    let python = Command::new("python3")
        .args(["-c", SMTPLIB])
        .args([port(ListenerTls::Starttls)?, port(ListenerTls::Implicit)?])
        .arg(cluster.certificate()?)
        .arg(cluster.key(0)?)
        .output();
    let python = python.await.context("run python3")?;
    let said = String::from_utf8_lossy(&python.stdout);
    let (accepted, refused): (Vec<&str>, Vec<&str>) =
        said.lines().partition(|line| line.ends_with(" 250"));
    assert_eq!((accepted.len(), refused.len()), (16, 8), "{python:?}");
    assert!(refused.iter().all(|line| *line == "two@dots..example 501"));
    let recipients = accepted.iter().filter_map(|line| line.split(' ').next());
    Ok(recipients.map(str::to_owned).collect())
}

/// The key is revoked while a session is open that has logged in with it.
async fn a_revoked_key_sends_nothing(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let added = admin.run(&["tenant", "add", "globex"]).await?;
    assert_eq!(added.code, Some(0), "{added:?}");
    let key = ["key", "create", "website", "--tenant", "globex"];
    let created = admin.run(&key).await?;
    assert_eq!(created.code, Some(0), "{created:?}");
    let port = cluster.smtp()?.port().to_string();
    let mut python = Command::new("python3")
        .args(["-c", REVOKED, &port])
        .arg(cluster.certificate()?)
        .arg(created.out.trim())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let said = python.stdout.take().context("read what it says")?;
    let mut said = BufReader::new(said).lines();
    assert_eq!(said.next_line().await?.as_deref(), Some("sent"));
    let key = ["key", "revoke", "website", "--tenant", "globex"];
    let revoked = admin.run(&key).await?;
    assert_eq!(revoked.code, Some(0), "{revoked:?}");
    let mut told = python.stdin.take().context("tell it")?;
    told.write_all(b"revoked\n").await?;
    assert_eq!(said.next_line().await?.as_deref(), Some("530"));
    python.wait().await?;
    Ok(())
}

#[tokio::test]
async fn smtp_mail_survives_a_killed_ingest() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    survives(cluster, async |cluster| cluster.kill("ingest").await).await
}

/// Mail that ingest acknowledged before the queue had synced it would be lost.
#[tokio::test]
async fn smtp_mail_survives_a_killed_queue() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls]);
    let cluster = setup.saying_anything().start_with(1).await?;
    survives(cluster, async |cluster| {
        cluster.stack()?.nats()[0].child().signal(Signal::STOP)?;
        tokio::time::sleep(STANDSTILL).await;
        cluster.kill("ingest").await?;
        cluster.stack()?.nats_mut()[0].kill_and_restart().await
    })
    .await
}

/// Lets clients send until `strike` ends ingest, restarts it, and waits for every message that got
/// a 250.
#[allow(clippy::disallowed_methods, reason = "clients go on while ingest is killed")]
async fn survives(
    mut cluster: Cluster,
    strike: impl AsyncFnOnce(&mut Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let client = client(&cluster, ListenerTls::Starttls, Mechanism::Plain)?;
    let sending = (0..CLIENTS).map(|number| {
        let client = client.clone();
        tokio::spawn(async move {
            let mut answered = Vec::new();
            // Until ingest is gone.
            for count in 0.. {
                let recipient = format!("c{number}-{count}@gmail.example");
                match send(&client, &recipient).await {
                    Ok(_) => answered.push(recipient),
                    Err(_) => break,
                }
            }
            answered
        })
    });
    let sending: Vec<_> = sending.collect();
    eventually("mail flows", PATIENCE, async || {
        Ok((cluster.ledger()?.len() > CLIENTS).then_some(()))
    })
    .await?;
    strike(&mut cluster).await?;
    let mut answered = BTreeSet::new();
    for one in sending {
        answered.extend(tokio::time::timeout(Duration::from_secs(60), one).await??);
    }
    assert!(answered.len() >= CLIENTS);
    cluster.stack()?.start_ingest().await?;
    arrive(&cluster, &answered).await?;
    cluster.finish().await
}
