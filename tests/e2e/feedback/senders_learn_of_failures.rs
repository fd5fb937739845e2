//! An SMTP sender gets bounce mail about each failed recipient once, even if ingest dies. Failures
//! at about the same time share one mail.

use std::time::Duration;

use api::v1::{Event, EventKind, GetResponse};
use futures_util::StreamExt as _;
use ingest::config::{ListenerTls, RawListener};
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use mailsim::ledger::Entry;
use tests::{Cluster, PATIENCE, Setup, eventually, letter, provider};

use crate::PROGRAM;
use crate::support::broker;

/// The sender, in a subdomain of the tenant's that has a mailbox.
const SENDER: &str = "orders@mail.acme.example";
const FAILURES: [&str; 1] = ["FAILURES"];

#[tokio::test]
async fn senders_learn_of_failures() -> anyhow::Result<()> {
    let mut cluster = cluster().await?;

    a_webhook_replaces_bounce_mail_about_bulk_mail(&cluster).await?;

    // Two recipients are refused at once, and one bounces later. Ingest dies before it sends bounce
    // mail.
    let first = send(
        &cluster,
        SENDER,
        &[
            "bounce@gmail.example",
            "bounce@yahoo.example",
            "latebounce@slow.example",
            "ann@gmail.example",
        ],
    )
    .await?;
    has_failed(&cluster, &first, 3).await?;
    cluster.kill("ingest").await?;
    cluster.stack()?.start_ingest().await?;
    let mails = bounce_mails(&cluster, 1).await?;
    let results = mails[0].authentication.as_ref().map(|seen| (&*seen.dkim, &*seen.dmarc));
    assert_eq!(results, Some(("pass", "pass")), "{mails:?}");

    asks_for_no_bounce_mail(&cluster).await?;

    // A recipient that is now suppressed is refused in the text of a 250, which few programs read.
    let second = send(&cluster, SENDER, &["bounce@gmail.example", "bob@gmail.example"]).await?;
    bounce_mails(&cluster, 2).await?;

    // No bounce mail goes to a null sender, a foreign address, a gRPC client, or a tenant that
    // turned it off.
    send(&cluster, "<>", &["bounce+1@gmail.example"]).await?;
    send(&cluster, "eve@gmail.example", &["bounce+2@gmail.example"]).await?;
    cluster.api(0)?.submit(letter("bounce+3@gmail.example")).await?;
    let admin = cluster.verbs()?.with_key(tests::ADMIN_KEY);
    let off = admin.run(&["tenant", "bounce-mail", "acme", "off"]).await?;
    assert_eq!(off.code, Some(0), "{off:?}");
    let last = send(&cluster, SENDER, &["bounce+4@gmail.example"]).await?;
    has_failed(&cluster, &last, 1).await?;
    nothing_is_left(&cluster).await?;

    let mails = bounce_mails(&cluster, 2).await?;
    assert_eq!(mails.len(), 2, "{mails:?}");
    let events = about(&cluster).await?;
    assert_eq!(events, [first, second], "each names the message that it is about");
    cluster.finish().await
}

/// Adds a webhook, and sends a newsletter that fails. The other messages of this test still cause bounce mail.
async fn a_webhook_replaces_bounce_mail_about_bulk_mail(cluster: &Cluster) -> anyhow::Result<()> {
    cluster
        .administer("webhook add lists https://lists.example --format listmonk --tenant acme")
        .await?;
    let mut client = cluster.dialogue(std::net::Ipv4Addr::LOCALHOST).await?;
    client.log_in("acme", cluster.key(0)?).await?;
    client.grant(format!("MAIL FROM:<{SENDER}>\r\n")).await?;
    client.grant("RCPT TO:<bounce+7@gmail.example>\r\n").await?;
    client.grant("DATA\r\n").await?;
    let newsletter = format!("From: {SENDER}\r\nPrecedence: bulk\r\n\r\nHi.\r\n.\r\n");
    client.grant(newsletter).await.map(drop)
}

/// Sends failing messages whose client wants no bounce mail, or has no address for it.
async fn asks_for_no_bounce_mail(cluster: &Cluster) -> anyhow::Result<()> {
    let mut client = cluster.dialogue(std::net::Ipv4Addr::LOCALHOST).await?;
    client.log_in("acme", cluster.key(0)?).await?;
    for (sender, recipient) in
        [(SENDER, "<bounce+5@gmail.example> NOTIFY=NEVER"), ("root", "<bounce+6@gmail.example>")]
    {
        client.grant(format!("MAIL FROM:<{sender}>\r\n")).await?;
        client.grant(format!("RCPT TO:{recipient}\r\n")).await?;
        client.grant("DATA\r\n").await?;
        let said = client.grant(format!("From: {SENDER}\r\n\r\nHi.\r\n.\r\n")).await?;
        let id = said.split("queued as ").nth(1).unwrap_or_default().trim();
        has_failed(cluster, id, 1).await?;
    }
    Ok(())
}

async fn cluster() -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).administered().configured(|config| {
        config.mailsim.providers.push(mailsim::config::RawProvider {
            domains: vec!["mail.acme.example".into()],
            ..provider("acme")
        });
        config
            .ingest
            .smtp
            .listeners
            .push(RawListener { listen: "127.0.0.1:0".into(), tls: ListenerTls::Starttls });
    });
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    Ok(cluster)
}

/// Sends a message by SMTP, and returns its id.
async fn send(cluster: &Cluster, from: &str, to: &[&str]) -> anyhow::Result<String> {
    let certificate = std::fs::read(cluster.certificate()?)?;
    let tls = TlsParameters::builder("localhost".to_owned())
        .add_root_certificate(Certificate::from_pem(&certificate)?)
        .build_rustls()?;
    let client = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous("127.0.0.1")
        .port(cluster.smtp()?.port())
        .tls(Tls::Required(tls))
        .credentials(Credentials::new("acme".to_owned(), cluster.key(0)?.to_owned()))
        .build();
    let from = match from {
        "<>" => None,
        from => Some(from.parse()?),
    };
    let to: Result<Vec<_>, _> = to.iter().map(|to| to.parse()).collect();
    let message = b"From: shop@acme.example\r\nSubject: Your order\r\n\r\nThank you.\r\n";
    let sent = client.send_raw(&Envelope::new(from, to?)?, message).await?;
    let said: String = sent.message().collect();
    let id = said.split("queued as ").nth(1).unwrap_or_default();
    Ok(id.split(';').next().unwrap_or_default().trim().to_owned())
}

/// Waits until `count` recipients of a message have failed.
async fn has_failed(cluster: &Cluster, message: &str, count: usize) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    eventually("recipients bounce", PATIENCE, async || {
        let Ok(GetResponse { jobs, .. }) = api.get(message).await else {
            return Ok(None);
        };
        let has_bounced = |event: &Event| event.kind() == EventKind::Bounced;
        let bounced = jobs.iter().filter(|job| job.events.iter().any(has_bounced));
        Ok((bounced.count() == count).then_some(()))
    })
    .await
}

/// Waits for `count` bounce mails, and returns them.
async fn bounce_mails(cluster: &Cluster, count: usize) -> anyhow::Result<Vec<Entry>> {
    eventually("the sender is told", PATIENCE, async || {
        let mut entries = cluster.ledger()?;
        entries.retain(|entry| entry.recipient == SENDER && entry.sender.is_empty());
        Ok((entries.len() >= count).then_some(entries))
    })
    .await
}

/// Waits until every failure has been reported or skipped.
async fn nothing_is_left(cluster: &Cluster) -> anyhow::Result<()> {
    eventually("all failures are told", PATIENCE, async || {
        let left = broker::messages(cluster.nats_url()?, &FAILURES).await?;
        Ok((left == 0).then_some(()))
    })
    .await
}

/// Which messages the tenant's bounce mails are about, by their events.
async fn about(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let mut events = cluster.api(0)?.events().await?;
    let mut about = Vec::new();
    while about.len() < 2 {
        let next = tokio::time::timeout(Duration::from_secs(30), events.next()).await?;
        let Some(event) = next.transpose()? else {
            break;
        };
        if event.kind() == EventKind::Delivered {
            about.extend(event.tags.get("bounce-mail-about").cloned());
        }
    }
    Ok(about)
}
