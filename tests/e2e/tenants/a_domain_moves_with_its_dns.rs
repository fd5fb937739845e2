//! A domain moves to Postrider with its DKIM key, and leaves the old service its return path. Later it moves to another
//! tenant. DNS alone decides who can send.

use std::path::PathBuf;

use anyhow::Context as _;
use api::v1::EventKind;
use tests::{Cluster, PATIENCE, Printed, Setup, Verbs, eventually, letter};

use crate::PROGRAM;

const DOMAIN: &str = "acme.example";
/// The records besides the keys. The domain's own SPF record is broken, and that of the return path is flattened.
const ZONE: &str = r#"acme.example. 60 IN TXT "v=spf1 include:gone.acme.example -all"
bounces.acme.example. 60 IN MX 10 mx.former.example.
pm.acme.example. 60 IN MX 10 bounces.postrider.example.
pm.acme.example. 60 IN TXT "v=spf1 ip4:127.0.0.0/8 ip6:::1 -all"
_dmarc.acme.example. 60 IN TXT "v=DMARC1; p=reject"
"#;
/// Selectors, each with the file that has its record.
const S1: (&str, &str) = ("s1", "rsa2048.txt");
const S2: (&str, &str) = ("s2", "ed25519.txt");

#[tokio::test]
async fn a_domain_moves_with_its_dns() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex");
    let setup = setup.allowing("sending domain degraded, its DNS records need attention");
    let mut cluster = setup.start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    let acme = cluster.verbs_of(0)?;
    let globex = cluster.verbs_of(1)?;
    publish(&mut cluster, &[S1])?;

    // A published selector proves nothing without its key.
    import(&globex, "add", "s1", "rsa4096.pem", 0).await?;
    domain(&globex, &["set-return-path", DOMAIN, "pm"], 0).await?;
    let checked = domain(&globex, &["verify", DOMAIN], 1).await?;
    assert!(checked.out.contains("another key"), "{checked:?}");

    let short = import(&acme, "add", "s1", "rsa1024.pem", 2).await?;
    assert!(short.err.contains("fewer than 2048 bits"), "{short:?}");
    import(&acme, "add", "s1", "rsa2048-pkcs1.pem", 0).await?;
    import(&acme, "add", "s1", "rsa2048-pkcs8.pem", 0).await?;
    import(&acme, "add", "s2", "ed25519.pem", 2).await?;
    let checked = domain(&acme, &["verify", DOMAIN], 1).await?;
    assert!(checked.out.contains("set-return-path"), "{checked:?}");
    domain(&acme, &["set-return-path", DOMAIN, "pm"], 0).await?;
    let checked = domain(&acme, &["verify", DOMAIN], 0).await?;
    assert!(checked.out.contains("warning  TXT   acme.example"), "{checked:?}");
    mail_passes(&cluster, 0, "s1").await?;
    let api = cluster.api(0)?;
    let bounced = api.submit(letter("latebounce@gmail.example")).await?;
    api.has_event(&bounced.message_id, EventKind::Bounced).await?;
    assert!(cluster.api(1)?.submit(letter("eve@gmail.example")).await.is_err());

    // DNS proves both tenants.
    publish(&mut cluster, &[S1, S2])?;
    import(&globex, "rotate-dkim", "s2", "ed25519.pem", 0).await?;
    domain(&globex, &["verify", DOMAIN], 0).await?;
    mail_passes(&cluster, 1, "s2").await?;
    mail_passes(&cluster, 0, "s1").await?;

    // DNS proves only the second one. The first does not have to ask for a check.
    publish(&mut cluster, &[S2])?;
    domain(&globex, &["verify", DOMAIN], 0).await?;
    let refused = eventually("the former owner is refused", PATIENCE, async || {
        Ok(api.submit(letter("late@gmail.example")).await.err())
    });
    let refused = format!("{:#}", refused.await?);
    assert!(refused.contains("no longer has your DKIM key"), "{refused}");
    mail_passes(&cluster, 1, "s2").await?;
    a_rotation_keeps_no_stale_proof(&mut cluster, &acme).await?;
    cluster.finish().await
}

/// A rotation makes a concurrent check fail, so it must notice by itself that the tenant's key has left DNS.
async fn a_rotation_keeps_no_stale_proof(
    cluster: &mut Cluster,
    acme: &Verbs,
) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    publish(cluster, &[S1, S2])?;
    domain(acme, &["verify", DOMAIN], 0).await?;
    mail_passes(cluster, 0, "s1").await?;
    publish(cluster, &[S2])?;
    import(acme, "rotate-dkim", "s3", "ed25519.pem", 0).await?;
    assert!(api.submit(letter("later@gmail.example")).await.is_err());
    Ok(())
}

/// Waits until the tenant's mail arrives with the chosen return path and one valid signature under `selector`. The
/// worker and the receiver may learn of a change a moment later.
async fn mail_passes(cluster: &Cluster, tenant: usize, selector: &str) -> anyhow::Result<()> {
    let api = cluster.api(tenant)?;
    let signature = [(format!("{selector}._domainkey.{DOMAIN}"), "pass".to_owned())].into();
    eventually(&format!("mail passes with {selector}"), PATIENCE, async || {
        let recipient = format!("reader-{}@gmail.example", cluster.ledger()?.len());
        let sent = api.submit(letter(&recipient)).await?;
        api.has_event(&sent.message_id, EventKind::Delivered).await?;
        let entry = cluster.ledger()?.into_iter().rfind(|entry| entry.recipient == recipient);
        let entry = entry.context("it is in the ledger")?;
        let results = entry.authentication.context("it was judged")?;
        let passes = entry.sender.ends_with("@pm.acme.example")
            && [&results.spf, &results.dmarc] == ["pass"; 2]
            && results.signatures == signature;
        Ok(passes.then_some(()))
    })
    .await
}

/// A key or a record that openssl has written.
fn key_file(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../crates/signing/test-keys", name].iter().collect()
}

fn publish(cluster: &mut Cluster, keys: &[(&str, &str)]) -> anyhow::Result<()> {
    let mut zone = ZONE.to_owned();
    for (selector, file) in keys {
        let record = std::fs::read_to_string(key_file(file))?;
        let (first, second) = record.trim().split_at(record.len() / 2);
        zone += &format!("{selector}._domainkey.{DOMAIN}. 60 IN TXT \"{first}\" \"{second}\"\n");
    }
    Ok(std::fs::write(cluster.stack()?.zone_file(), zone)?)
}

async fn import(
    verbs: &Verbs,
    verb: &str,
    selector: &str,
    file: &str,
    code: i32,
) -> anyhow::Result<Printed> {
    let file = key_file(file).display().to_string();
    let args = [verb, DOMAIN, "--dkim-selector", selector, "--dkim-key-file", &file];
    domain(verbs, &args, code).await
}

/// Runs `postrider domain`, which has to end with `code`.
async fn domain(verbs: &Verbs, args: &[&str], code: i32) -> anyhow::Result<Printed> {
    let printed = verbs.run(&[&["domain"], args].concat()).await?;
    assert_eq!(printed.code, Some(code), "{args:?}: {printed:?}");
    Ok(printed)
}
