//! The commands of docs/get-started/install.md lead from `postrider init` to a signed message, and those of docs/operations/backup.md to the same
//! installation on an empty machine.
//!
//! The test runs them in a shell, without root and without ACME. `make interop WHAT=server` has both, and a real systemd.

mod machine;

use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, ensure};
use tests::{PATIENCE, eventually};

use self::machine::Machine;

const PAGE: &str = include_str!("../../../docs/get-started/install.md");
const BACKUP_PAGE: &str = include_str!("../../../docs/operations/backup.md");
const SECRETS: [&str; 7] = [
    "secret",
    "console-secret",
    "admin-key",
    "api-key",
    "nats-password",
    "redis-password",
    "certificate.key",
];
/// The lines of `doctor` that are fine after the guide.
const CHECKED: [&str; 8] =
    ["nats sync", "redis", "port 25", "records", "domains", "backup", "unsubscribe", "contact"];

/// The lines of the shell blocks in those sections of `page` whose headings match.
fn commands(page: &'static str, matches: fn(&str) -> bool) -> Vec<&'static str> {
    let sections = page.split("\n## ").filter(|section| matches(section));
    let blocks = sections.flat_map(|section| section.split("```sh\n").skip(1));
    blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")).collect()
}

/// The commands of the numbered steps: install, `init` and `send`.
fn steps() -> Vec<&'static str> {
    commands(PAGE, |section| section.starts_with(|c: char| c.is_ascii_digit()))
}

fn secrets_of(machine: &Machine) -> anyhow::Result<Vec<String>> {
    SECRETS.into_iter().map(|name| machine.read(&format!("etc/{name}"))).collect()
}

/// The rows of the table of DNS records in `text`, split into words.
fn records_in(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| matches!(row[..], ["A" | "MX" | "TXT", _, _, ..])).collect()
}

fn zone_line(row: &[&str]) -> String {
    let kind = row[0];
    let name = row[1];
    let value = row[2..].join(" ");
    match kind {
        "TXT" => format!("{name}. 60 IN TXT \"{value}\""),
        _ => format!("{name}. 60 IN {kind} {value}"),
    }
}

#[tokio::test]
async fn the_guides_lead_to_a_signed_message_and_back_from_a_backup() -> anyhow::Result<()> {
    let steps = steps();
    assert_eq!(steps.len(), 3);
    let mut machine = Machine::new().await?;
    machine.start_simulator().await?;
    let init = machine.with_systemd(steps[1]).await?;
    ensure!(init.code == Some(0) && init.out.contains("v=DKIM1"), "{init:?}");
    let early = machine.attempt("postrider doctor -o json").await?;
    ensure!(early.out.contains("has no SPF record"), "{early:?}");
    let page = machine.adapt(PAGE);
    for row in records_in(&page) {
        ensure!(records_in(&init.out).contains(&row), "{row:?} is not in {init:?}");
        machine.publish(&zone_line(&row))?;
    }
    machine.publish(&machine.run("postrider domain add shop.example -o zone").await?)?;
    machine.until("postrider domain verify shop.example", "verified").await?;

    machine.until(steps[2], "").await?;
    arrives_signed(&machine, "ann@gmail.example").await?;
    machine.run("postrider backup").await?;
    the_public_port_serves_all_but_admin_keys(&machine).await?;
    bounces_come_back(&machine).await?;
    doctor_walks_through_the_list(&machine).await?;
    records_are_backed_up_without_the_database(&machine).await?;
    a_backup_restores_on_an_empty_machine(&mut machine).await?;
    machine.stop_units().await
}

async fn arrives_signed(machine: &Machine, recipient: &str) -> anyhow::Result<()> {
    let ledger = machine.file("ledger");
    let arrived = eventually("the message arrives", PATIENCE, async || {
        Ok(mailsim::ledger::read(&ledger)?.into_iter().find(|entry| entry.recipient == recipient))
    });
    let arrived = arrived.await?;
    let results = arrived.authentication.context("no content arrived")?;
    assert_eq!([results.dkim, results.spf, results.dmarc], ["pass"; 3]);
    ensure!(arrived.sender.ends_with("@bounces.shop.example"), "{}", arrived.sender);
    Ok(())
}

async fn doctor_walks_through_the_list(machine: &Machine) -> anyhow::Result<()> {
    // Ingest looks at the installation's own records once a minute.
    let doctor = machine.until("postrider doctor", "none is missing").await?;
    for check in CHECKED {
        let is_fine = |line: &str| {
            line.strip_prefix("ok").is_some_and(|rest| rest.trim_start().starts_with(check))
        };
        ensure!(doctor.lines().any(is_fine), "{check}: {doctor}");
    }
    ensure!(doctor.contains("self-signed") && doctor.contains("feedback loops"), "{doctor}");
    // The simulator's port stands for 25, and Postrider takes bounces on another one.
    let way_back = "postrider doctor -o json | grep 'way back'";
    machine.until(way_back, "does not reach Postrider").await?;
    let as_port_25 = "POSTRIDER__DELIVERY__MX_PORT=$POSTRIDER__MAILSIM__RETURNS_PORT";
    machine.until(&format!("{as_port_25} {way_back}"), "Postrider answers").await.map(drop)
}

async fn the_public_port_serves_all_but_admin_keys(machine: &Machine) -> anyhow::Result<()> {
    let link = "$(grep -rho 'https://mail.shop.example/unsubscribe/[^>]*' received | head -n 1)";
    machine.run(&format!("curl --fail --data List-Unsubscribe=One-Click {link}")).await?;
    machine.until("postrider suppression list", "ann@gmail.example").await?;
    machine.run("curl --fail https://mail.shop.example/login").await?;

    let call = |key: &str, flags: &str| {
        format!(
            "curl https://mail.shop.example/v1/problems -H \"Authorization: Bearer $(cat /etc/postrider/{key})\" {flags}"
        )
    };
    let outside = "--interface 127.0.0.2 -H 'X-Forwarded-For: 127.0.0.1'";
    machine.run(&call("api-key", &format!("--fail {outside}"))).await?;
    machine.run(&call("admin-key", "--fail")).await?;
    let refused = machine.run(&call("admin-key", outside)).await?;
    ensure!(refused.contains("admin_networks"), "{refused}");
    Ok(())
}

/// A late bounce finds the feedback service by the records that `init` printed.
async fn bounces_come_back(machine: &Machine) -> anyhow::Result<()> {
    machine
        .run("postrider send --from you@shop.example --to latebounce@gmail.example --text Hello")
        .await?;
    machine.until("postrider log --status bounced", "latebounce@").await.map(drop)
}

async fn records_are_backed_up_without_the_database(machine: &Machine) -> anyhow::Result<()> {
    let backup = "POSTRIDER__MESSAGE_LOG__URL=postgres://nobody@127.0.0.1:1/gone postrider backup";
    let failed = machine.attempt(backup).await?;
    ensure!(failed.code == Some(1) && failed.err.contains("but the message log"), "{failed:?}");
    machine.run("test -s backups/*.no-log.backup").await.map(drop)
}

/// One message is waiting.
async fn reset_deletes_all_but_the_backups(machine: &mut Machine) -> anyhow::Result<()> {
    let reset = commands(PAGE, |section| section.starts_with("Start over\n"))[0];
    for (flag, words) in [("--yes", "the queue still has"), ("--force", "add --yes")] {
        let refused = machine.attempt(&format!("{reset} {flag}")).await?;
        ensure!(refused.code == Some(2) && refused.err.contains(words), "{refused:?}");
    }
    machine.stop_units().await?;
    machine.run(&format!("touch etc/notes && {reset} --yes --force")).await?;
    assert_eq!(machine.run("find etc data units -mindepth 1").await?.trim(), "etc/notes");
    machine.run("test -s backups/*.no-log.backup").await.map(drop)
}

async fn a_backup_restores_on_an_empty_machine(machine: &mut Machine) -> anyhow::Result<()> {
    machine.run("postrider suspend --domain yahoo.example --for 1h --reason backup").await?;
    let send =
        "postrider send --from you@shop.example --to waits@yahoo.example --text Hello -o json";
    let sent = machine.attempt(send).await?.json()?;
    let waiting = sent["message_id"].as_str().context("no message id")?;
    machine.until("postrider log", "waits@").await?;
    machine.run("postrider user add sam@shop.example --role support").await?;
    machine.run("postrider backup postrider.backup").await?;
    assert_eq!(machine.file("postrider.backup").metadata()?.permissions().mode() & 0o777, 0o600);
    let secrets = secrets_of(machine)?;
    reset_deletes_all_but_the_backups(machine).await?;
    machine.run("rm -r etc data units backups && head -c -1 postrider.backup > cut").await?;

    let cut = machine.attempt("postrider restore cut").await?;
    ensure!(
        cut.code == Some(2) && cut.err.contains("damaged") && !machine.file("etc").exists(),
        "{cut:?}"
    );
    let restore = commands(BACKUP_PAGE, |section| section.starts_with("Restore\n"));
    for (command, code, words) in [(0, 0, "1 message waited"), (0, 2, "has data"), (1, 0, "")] {
        let printed = machine.with_systemd(restore[command]).await?;
        ensure!(
            printed.code == Some(code) && format!("{printed:?}").contains(words),
            "{printed:?}"
        );
    }
    assert_eq!(secrets_of(machine)?, secrets);
    let people = machine.run("postrider user list").await?;
    ensure!(people.contains("sam@shop.example") && people.contains("support"), "{people}");

    machine.run("postrider resume --domain yahoo.example").await?;
    machine
        .run("postrider send --from you@shop.example --to bob@yahoo.example --text Hello")
        .await?;
    arrives_signed(machine, "bob@yahoo.example").await?;
    machine.until("postrider log --status delivered", "bob@").await?;
    machine.until("postrider log --status bounced", "latebounce@").await?;
    machine.until("postrider log --status unknown", "waits@").await?;
    machine.until(&format!("postrider why {waiting}"), "may have been sent").await?;
    let suppressed = machine.run("postrider suppression list").await?;
    ensure!(suppressed.contains("ann@") && !suppressed.contains("waits@"), "{suppressed}");
    ensure!(!machine.read("ledger")?.contains("waits@"), "waiting mail was sent");
    Ok(())
}

#[tokio::test]
async fn a_second_init_keeps_secrets_and_edits() -> anyhow::Result<()> {
    let machine = Machine::new().await?;
    let init = &format!("{} --no-start", steps()[1]);
    let refused = machine.attempt("postrider init --domain shop.example").await?;
    assert_eq!(refused.code, Some(2));
    ensure!(refused.err.contains("missing --hostname, --ip"), "{refused:?}");
    ensure!(!machine.file("etc").exists(), "a refused call wrote files");

    let printed = machine.run(init).await?;
    let secrets = secrets_of(&machine)?;
    ensure!(!secrets.iter().any(|secret| printed.contains(secret.trim())), "{printed}");
    for name in SECRETS.into_iter().chain(["postrider.toml", "nats.conf", "redis.conf"]) {
        let mode = std::fs::metadata(machine.file("etc").join(name))?.permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let again = machine.run(init).await?;
    ensure!(!again.contains("created") && again.contains("kept"), "{again}");

    let config = machine.read("etc/postrider.toml")?;
    let edited = format!("{config}# an edit\n");
    std::fs::write(machine.file("etc/postrider.toml"), &edited)?;
    let refused = machine.attempt(init).await?;
    assert_eq!(refused.code, Some(2));
    ensure!(refused.err.contains("postrider.toml"), "{refused:?}");
    assert_eq!(machine.read("etc/postrider.toml")?, edited);

    let overwrite = format!("{init} --overwrite");
    machine.run(&overwrite).await?;
    assert_eq!(machine.read("etc/postrider.toml")?, config);
    assert_eq!(secrets_of(&machine)?, secrets);

    // A new secret would make the stored DKIM keys unreadable.
    std::fs::remove_file(machine.file("etc/secret"))?;
    let refused = machine.attempt(&overwrite).await?;
    ensure!(refused.err.contains("restore it from your backup"), "{refused:?}");
    ensure!(!machine.file("etc/secret").exists(), "a new secret was written");
    Ok(())
}

#[tokio::test]
async fn init_does_not_trust_what_it_finds() -> anyhow::Result<()> {
    let machine = Machine::new().await?;
    let init = steps()[1];
    let prepare = |line: &str| format!("umask 022 && {line} && {init} --no-start");
    for (line, code, expected) in [
        (
            "mkdir -m 777 data && mkdir victim && ln -s ../victim data/redis",
            2,
            "--data-dir: another user can write",
        ),
        ("rm -r data && echo a+b > etc/redis-password", 2, "redis-password may have only"),
        ("rm etc/redis-password && echo restored > etc/secret", 0, "every user can read"),
    ] {
        let printed = machine.attempt(&prepare(line)).await?;
        ensure!(
            printed.code == Some(code) && printed.err.contains(expected),
            "{line}: {printed:?}"
        );
    }
    let mode = |name| {
        std::fs::metadata(machine.file(name)).map(|found| found.permissions().mode() & 0o777)
    };
    assert_eq!(mode("victim")?, 0o755);

    let printed = machine.attempt(&prepare("rm -r etc data units && umask 077")).await?;
    ensure!(printed.code == Some(0) && !printed.err.contains(" read "), "{printed:?}");
    assert_eq!((mode("etc")?, mode("data")?), (0o755, 0o755));
    Ok(())
}
