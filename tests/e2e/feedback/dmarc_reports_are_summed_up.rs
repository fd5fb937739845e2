//! Reports to the address that `domain add` prints are counted once, sorted, and judged. A stranger who has read the
//! address in DNS changes no figure, takes bounded room, and keeps neither bounces nor other reporters out.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use model::{DkimAlgorithm, KeyStage, SendingDomain, Timestamp};
use serde_json::Value;
use signing::{NewKey, Plan, Sealer, Signer};
use tests::{Cluster, Dialogue, Http, Setup};

use super::a_flood_keeps_no_report_out::{begin, connect};
use crate::PROGRAM;
use crate::support::broker;

const REPORTS: [&str; 4] = ["domain", "reports", "acme.example", "--days=30"];

#[tokio::test]
async fn dmarc_reports_are_summed_up() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM)
        .tenant("globex")
        .configured(|config| config.delivery.source_address = "192.0.2.1".into());
    let mut cluster = setup.start_with(0).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    let rival = cluster.verbs_of(1)?.run(&["domain", "add", "acme.example"]).await?;
    let google = signer(&mut cluster, "google.com")?;
    let evil = signer(&mut cluster, "evil.example")?;
    cluster.stack()?.start_feedback().await?;
    let port = cluster.stack()?.feedback_address()?;
    let shown = cluster.verbs()?.run(&["domain", "show", "acme.example"]).await?.out;
    let address = word(&shown, "rua=mailto:", "")?;
    let selector = word(&shown, "", "._domainkey.acme.example")?;
    assert!(
        address.ends_with("@bounces.acme.example")
            && rival.out.contains("rua=")
            && !rival.out.contains(address)
    );
    assert!(cluster.verbs()?.run(&REPORTS).await?.out.contains("No report has arrived"));

    let forwarded = format!(
        "<dkim><domain>acme.example</domain><selector>{selector}</selector><result>pass</result></dkim>"
    );
    let rows =
        record("192.0.2.1", 1000, "pass", "") + &record("198.51.100.7", 20, "pass", &forwarded);
    let mut reporter = connect(port, 1).await?;
    for day in (1..=7).chain([3]) {
        let mail = signed(&google, &mail(&report("acme.example", day, &rows))?)?;
        let answer = send(&mut reporter, address, &mail).await?;
        assert!(answer.contains("stored"), "{answer}");
    }
    forge(port, address, &evil).await?;

    // This mail is larger than what is kept of a bounce.
    let filler = format!("{}\r\n", "x".repeat(78)).repeat(4000);
    let crm = record(
        "203.0.113.5",
        3,
        "fail",
        "<spf><domain>crm.example</domain><result>pass</result></spf>",
    );
    let large = mail(&report("acme.example", 8, &crm))?.replace("A report.\r\n", &filler);
    let large = signed(&google, &large)?;
    send(&mut reporter, &address.to_uppercase(), &large).await?;
    for (xml, reason) in
        [(report("bank.example", 9, &rows), "another domain"), ("<feedback>".to_owned(), "damaged")]
    {
        let answer = send(&mut reporter, address, &mail(&xml)?).await?;
        assert!(answer.contains(reason), "{answer}");
    }
    drop(reporter);
    cluster.kill("feedback").await?;
    the_figures_are_those_that_were_sent(&cluster).await?;

    cluster.stack()?.start_feedback().await?;
    a_stranger_takes_bounded_room(&cluster, port, address).await?;
    an_existing_policy_is_kept(&mut cluster, address).await?;
    cluster.finish().await
}

/// Sends a report without a signature, one that a stranger has signed for Google, and one under his own name.
async fn forge(port: SocketAddr, address: &str, evil: &Signer) -> anyhow::Result<()> {
    let mut client = connect(port, 3).await?;
    let forged = |day| mail(&report("acme.example", day, &record("192.0.2.1", 500, "fail", "")));
    let own_name = forged(3)?.replace("@google.com", "@evil.example");
    for forged in [forged(1)?, signed(evil, &forged(2)?)?, signed(evil, &own_name)?] {
        send(&mut client, address, &forged).await?;
    }
    Ok(())
}

async fn the_figures_are_those_that_were_sent(cluster: &Cluster) -> anyhow::Result<()> {
    let printed = cluster.verbs()?.run(&REPORTS).await?.out;
    println!("{printed}");
    let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in [
        "11 reports in 30 days",
        "Reporters: gmail.example (8) Not authenticated: gmail.example (3)",
        "ours 7000 7000 0 forwarded 140 140 0 other 3 0 3 unauthenticated 1500 0 1500",
        "192.0.2.1 ours 7000 0 default",
        "203.0.113.5 other 3 3 crm.example",
        "127.0.0.1 it is about another domain: \"bank.example\"",
        "It is too early to say.",
    ] {
        assert!(words.contains(expected), "{expected}: {printed}");
    }
    for (tenant, reports) in [(0, 3), (1, 0)] {
        let http = Http::new(&cluster.url()?, cluster.key(tenant)?)?;
        let summary =
            http.call("GET /v1/domains/acme.example/reports?days=7", &Value::Null).await?;
        assert_eq!(summary["unauthenticated_reports"], reports, "{summary}");
    }
    let of_another = cluster
        .verbs_of(1)?
        .run(&["domain", "reports", "acme.example", "--tenant", "acme"])
        .await?;
    assert_eq!(of_another.code, Some(2), "{of_another:?}");
    Ok(())
}

async fn a_stranger_takes_bounded_room(
    cluster: &Cluster,
    port: SocketAddr,
    address: &str,
) -> anyhow::Result<()> {
    let mut stranger = connect(port, 66).await?;
    let guessed = begin(&mut stranger, &["dmarc-00000000000000000000@bounces.acme.example"]).await;
    assert!(guessed.is_err_and(|error| error.to_string().contains("550")));
    stranger.grant("RSET\r\n").await?;
    let bomb = mail_of(&gzip(&gzip(&vec![b' '; 1 << 20])?.repeat(1000))?);
    assert!(send(&mut stranger, address, &bomb).await?.contains("too large"));
    for day in 100..105 {
        let rows: String = (0..2000)
            .map(|number| record(&format!("2001:db8:{day}::{number}"), 1, "fail", ""))
            .collect();
        send(&mut stranger, address, &mail(&report("acme.example", day, &rows))?).await?;
    }
    let mut deferred = false;
    for _ in 0..1000 {
        stranger.grant("MAIL FROM:<>\r\n").await?;
        deferred = stranger.ask(format!("RCPT TO:<{address}>\r\n")).await?.starts_with("450");
        if deferred {
            break;
        }
        // A session may only have a limited number of commands without a message.
        stranger = connect(port, 66).await?;
    }
    assert!(deferred);
    let mut reporter = connect(port, 2).await?;
    assert!(
        send(&mut reporter, address, &mail(&report("acme.example", 10, ""))?)
            .await?
            .contains("stored")
    );
    let url = cluster.nats_url()?;
    assert_eq!(broker::messages(url, &["DMARC"]).await?, 1);
    let nats = async_nats::jetstream::new(async_nats::connect(url).await?);
    let dmarc = nats.get_stream("DMARC").await?;
    let bounces = nats.get_stream("REPORTS").await?;
    assert!(dmarc.cached_info().state.bytes < 4 << 10, "{:?}", dmarc.cached_info().state);
    assert_eq!(
        bounces.cached_info().state.last_sequence,
        0,
        "nothing has passed through the stream of bounces"
    );
    let counted =
        cluster.metric("feedback", "postrider_feedback_dmarc_reports_total", &["\"counted\""]);
    assert_eq!(counted.await?, Some(6.0));
    Ok(())
}

/// A policy without our address is valid, and `verify` says how to add it.
async fn an_existing_policy_is_kept(cluster: &mut Cluster, address: &str) -> anyhow::Result<()> {
    let zone = cluster.stack()?.zone_file();
    let verify = ["domain", "verify", "acme.example"];
    assert!(!cluster.verbs()?.run(&verify).await?.out.contains("rua"));
    std::fs::write(&zone, std::fs::read_to_string(&zone)?.replace(address, "it@acme.example"))?;
    let verified = cluster.verbs()?.run(&verify).await?;
    assert_eq!(verified.code, Some(0), "{verified:?}");
    assert!(
        verified.out.contains(&format!("rua=mailto:it@acme.example,mailto:{address}")),
        "{verified:?}"
    );
    Ok(())
}

/// Publishes a DKIM key of `name`.
pub(crate) fn signer(cluster: &mut Cluster, name: &str) -> anyhow::Result<Signer> {
    let sealer = Sealer::new(&STANDARD.encode([7; 32]))?;
    let now = Timestamp::UNIX_EPOCH;
    let key = NewKey::generate(DkimAlgorithm::Ed25519).context("no key")?;
    let mut domain = SendingDomain::new("reporter".parse()?, name.parse()?, now);
    domain.keys = vec![key.seal(&domain, &sealer, KeyStage::Active, now)?];
    let zone = std::fs::File::options().append(true).open(cluster.stack()?.zone_file());
    let selector = key.selector();
    let record = key.record();
    zone?
        .write_all(format!("{selector}._domainkey.{name}. 300 IN TXT \"{record}\"\n").as_bytes())?;
    Ok(Signer::open(&domain, Some(&sealer))?)
}

pub(crate) fn signed(signer: &Signer, mail: &str) -> anyhow::Result<String> {
    let field = signer.sign(&Plan::of(b"", mail.as_bytes()), b"", mail.as_bytes())?;
    Ok(String::from_utf8(field)? + mail)
}

/// The first word of `text` with this prefix and suffix, without them.
fn word<'a>(text: &'a str, prefix: &str, suffix: &str) -> anyhow::Result<&'a str> {
    let found =
        text.split_whitespace().find_map(|word| word.strip_prefix(prefix)?.strip_suffix(suffix));
    found.with_context(|| format!("no {prefix}…{suffix} in {text}"))
}

fn record(address: &str, count: u64, dkim: &str, results: &str) -> String {
    format!(
        "<record><row><source_ip>{address}</source_ip><count>{count}</count><policy_evaluated><dkim>{dkim}</dkim>\
         <spf>fail</spf></policy_evaluated></row><auth_results>{results}</auth_results></record>"
    )
}

fn report(domain: &str, day: u64, records: &str) -> String {
    let begin = 1_700_000_000 + day * 86_400;
    format!(
        "<feedback><report_metadata><org_name>gmail.example</org_name><report_id>{day}</report_id><date_range>\
         <begin>{begin}</begin></date_range></report_metadata><policy_published><domain>{domain}</domain><p>none</p>\
         </policy_published>{records}</feedback>"
    )
}

fn gzip(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(bytes)?;
    packer.finish()
}

fn mail(xml: &str) -> std::io::Result<String> {
    Ok(mail_of(&gzip(xml.as_bytes())?))
}

fn mail_of(attachment: &[u8]) -> String {
    let lines: String = attachment.chunks(57).map(|line| STANDARD.encode(line) + "\r\n").collect();
    format!(
        "From: noreply-dmarc-support@google.com\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nA report.\r\n--b\r\n\
         Content-Type: application/gzip\r\nContent-Transfer-Encoding: base64\r\n\r\n{lines}--b--\r\n"
    )
}

/// Returns the positive reply to the content.
async fn send(client: &mut Dialogue, address: &str, mail: &str) -> anyhow::Result<String> {
    begin(client, &[address]).await?;
    client.grant(format!("{mail}.\r\n")).await
}
