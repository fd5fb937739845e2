//! `postrider apply` makes domains, tenants, keys and quotas match a file. It shows the changes
//! first.

use std::path::Path;

use tests::{PATIENCE, Printed, Setup, Verbs, eventually};

use crate::PROGRAM;

const FILE: &str = r#"
[[tenants]]
name = "globex"
domains = ["shop.example", "news.example"]
quotas = { messages_per_day = 100 }

[[tenants.keys]]
name = "website"
expires = 2100-01-01
"#;

#[tokio::test]
async fn apply_makes_the_state_match_a_file() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    let admin = cluster.verbs()?.with_key(tests::ADMIN_KEY);
    let file = cluster.file("installation.toml");
    std::fs::write(&file, FILE)?;
    let file = file.to_str().unwrap_or_default();
    let difference = "+ tenant globex: messages_per_day 100\n+ domain news.example of tenant globex\n\
                      + domain shop.example of tenant globex\n+ API key website of tenant globex\n";

    let planned = apply(&admin, file, &["--dry-run"]).await?;
    assert_eq!(planned.out, difference);
    let applied = apply(&admin, file, &[]).await?;
    let rest = applied.out.strip_prefix(difference).expect("the difference comes first");
    let secret = rest.trim().rsplit(' ').next().unwrap_or_default();
    let globex = admin.clone().with_key(secret);
    let sent = globex.run(&["status", "0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0f"]).await?;
    assert!(sent.err.contains("unknown"), "the new key is good: {sent:?}");
    let again = apply(&admin, file, &["--prune"]).await?;
    assert_eq!(again.out, "nothing to change\n");

    std::fs::write(file, "[[tenants]]\nname = \"globex\"\ndomains = [\"shop.example\"]\n")?;
    let kept = apply(&admin, file, &[]).await?;
    assert_eq!(kept.out, "nothing to change\n");
    assert!(kept.err.contains("- domain news.example of tenant globex"), "{kept:?}");
    let pruned = apply(&admin, file, &["--prune"]).await?;
    assert_eq!(
        pruned.out,
        "- API key website of tenant globex\n- domain news.example of tenant globex, with its DKIM keys\n"
    );
    eventually("the key is revoked", PATIENCE, async || {
        let refused = globex.run(&["domain", "list"]).await?;
        Ok(refused.err.contains("unknown or revoked API key").then_some(()))
    })
    .await?;

    domains_get_their_settings(&admin, file).await?;

    // An empty file, as a failed pipeline leaves it.
    std::fs::write(file, "")?;
    let refused = admin.run(&["apply", "--file", file, "--prune"]).await?;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.err.contains("would remove every tenant"), "{refused:?}");
    cluster.finish().await
}

/// The settings apply to a domain that exists, and to a new one.
async fn domains_get_their_settings(admin: &Verbs, file: &str) -> anyhow::Result<()> {
    let key = include_str!("../../../crates/signing/test-keys/rsa2048-pkcs1.pem");
    std::fs::write(Path::new(file).with_file_name("s1.pem"), key)?;
    let settings = "return_path_label = 'pm', dkim_selector = 's1', dkim_key_file = 's1.pem'";
    let domains = format!(
        "{{ name = 'shop.example', {settings} }}, {{ name = 'moved.example', {settings} }}, \
         {{ name = 'new.example', dkim_algorithms = ['ed25519'] }}"
    );
    std::fs::write(file, format!("[[tenants]]\nname = 'globex'\ndomains = [{domains}]"))?;
    assert_eq!(
        apply(admin, file, &[]).await?.out,
        "+ domain moved.example of tenant globex\n+ domain new.example of tenant globex\n\
         ~ return path of domain shop.example of tenant globex: pm.shop.example\n\
         ~ DKIM keys of domain shop.example of tenant globex\n"
    );
    assert_eq!(apply(admin, file, &[]).await?.out, "nothing to change\n");
    let zone = admin.run(&["domain", "list", "-o", "zone"]).await?.out;
    for record in [
        "\ns1._domainkey.shop.example. ",
        "\ns1._domainkey.moved.example. ",
        "\npm.shop.example. ",
        "\npm.moved.example. ",
        "-ed25519._domainkey.new.example. ",
    ] {
        assert!(zone.contains(record), "{record}: {zone}");
    }
    Ok(())
}

async fn apply(admin: &Verbs, file: &str, flags: &[&str]) -> anyhow::Result<Printed> {
    let printed = admin.run(&[&["apply", "--file", file], flags].concat()).await?;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    Ok(printed)
}
