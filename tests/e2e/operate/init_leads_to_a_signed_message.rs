//! The commands of docs/install.md lead from `postrider init` to a signed message, and to a clean `doctor`.
//!
//! The test runs the page's commands in a shell, without root. It stands in for the build, for systemd and for the
//! operator's DNS provider.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use postrider::local::{Child, free_ports};
use tempfile::TempDir;
use tests::{PATIENCE, Printed, eventually, get, install};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::PROGRAM;

const PAGE: &str = include_str!("../../../docs/install.md");
const SECRETS: [&str; 6] =
    ["secret", "admin-key", "api-key", "nats-password", "redis-password", "certificate.key"];

/// The lines of the shell blocks under the numbered headings, by step.
fn steps() -> Vec<Vec<&'static str>> {
    let sections = PAGE.split("\n## ");
    let numbered = sections.filter(|section| section.starts_with(|c: char| c.is_ascii_digit()));
    let commands = |section: &'static str| {
        let blocks = section.split("```sh\n").skip(1);
        let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
        lines.collect()
    };
    numbered.map(commands).collect()
}

/// An empty machine in a temporary directory, with free ports.
struct Machine {
    // Declared first, so that they are killed before the directory is removed.
    processes: Vec<Child>,
    root: TempDir,
    environment: BTreeMap<&'static str, String>,
    /// The flags that keep `init` inside the directory and off the standard ports.
    init_flags: String,
    /// The `export` commands so far.
    exports: String,
}

impl Machine {
    /// Replaces step 1: puts the programs on the `PATH`.
    async fn new() -> anyhow::Result<Self> {
        install().await?;
        let root = tempfile::tempdir()?;
        let dir = root.path().display();
        std::fs::create_dir(root.path().join("bin"))?;
        symlink(PROGRAM, root.path().join("bin/postrider"))?;
        let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools/bin");
        let path = runtime::environment("PATH").unwrap_or_default();
        let ports: [_; 8] = free_ports(8)?.try_into().ok().context("find ports")?;
        let [smtp, feedback, nats, monitor, api, health, dns, mx] = ports;
        let init_flags = format!(
            "--user {} --config-dir {dir}/etc --data-dir {dir}/data --unit-dir {dir}/units \
             --smtp-listen {smtp} --feedback-listen {feedback} --nats-port {} --nats-monitor-port {}",
            service_user(),
            nats.port(),
            monitor.port()
        );
        let environment = BTreeMap::from([
            ("PATH", format!("{dir}/bin:{}:{path}", tools.display())),
            ("POSTRIDER_SERVER", format!("http://{api}")),
            ("POSTRIDER__INGEST__LISTEN", api.to_string()),
            (HEALTH, health.to_string()),
            // The simulator takes the place of the internet.
            ("POSTRIDER__DELIVERY__DNS_SERVERS", dns.to_string()),
            ("POSTRIDER__DELIVERY__MX_PORT", mx.port().to_string()),
            ("POSTRIDER__DELIVERY__DIALABLE", "127.0.0.0/8".to_owned()),
            ("POSTRIDER__MAILSIM__DNS_LISTEN", dns.to_string()),
            ("POSTRIDER__MAILSIM__MX_PORT", mx.port().to_string()),
            ("POSTRIDER__MAILSIM__RETURNS_PORT", feedback.port().to_string()),
            ("POSTRIDER__MAILSIM__ZONE_FILE", format!("{dir}/zone")),
            ("POSTRIDER__MAILSIM__LEDGER", format!("{dir}/ledger")),
        ]);
        Ok(Self { processes: Vec::new(), root, environment, init_flags, exports: String::new() })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn read(&self, name: &str) -> anyhow::Result<String> {
        std::fs::read_to_string(self.file(name)).with_context(|| format!("read {name}"))
    }

    /// Translates text of the page to this machine.
    fn adapt(&self, text: &str) -> String {
        text.replace("/etc/postrider", &self.file("etc").to_string_lossy())
            .replace("192.0.2.10", "127.0.0.1")
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{}{line}", self.exports));
        command.envs(&self.environment).stdin(Stdio::null());
        command
    }

    /// Runs a command of the page, with any exit code.
    async fn attempt(&self, command: &str) -> anyhow::Result<Printed> {
        let line = without_sudo(&self.adapt(command))
            .replace("postrider init", &format!("postrider init {}", self.init_flags))
            .replace("postrider doctor", "postrider doctor --to gmail.example");
        let output = self.shell(&line).output().await?;
        Ok(Printed {
            code: output.status.code(),
            out: String::from_utf8(output.stdout)?,
            err: String::from_utf8(output.stderr)?,
        })
    }

    /// Runs a command of the page that must succeed, and returns its output.
    async fn run(&self, command: &str) -> anyhow::Result<String> {
        let printed = self.attempt(command).await?;
        ensure!(printed.code == Some(0), "{command}: {printed:?}");
        Ok(printed.out)
    }

    /// Does what the page says at `command`. Returns the output.
    async fn follow(&mut self, command: &str) -> anyhow::Result<String> {
        if let Some(unit) = command.strip_prefix("sudo systemctl enable --now ") {
            self.start_unit(&format!("{unit}.service")).await?;
            return Ok(String::new());
        }
        if command.starts_with("export ") {
            self.exports += &format!("{}\n", without_sudo(&self.adapt(command)));
        }
        let printed = self.run(command).await?;
        if command.contains("postrider init") {
            self.publish(&zone_of(&printed))?;
        } else if command.contains("domain add") {
            // Only the two new records: the others must be right as `init` printed them.
            let zone = self.run(&format!("{command} -o zone")).await?;
            let new = zone.lines().filter(|line| !line.starts_with("bounces."));
            self.publish(&new.collect::<Vec<_>>().join("\n"))?;
        }
        Ok(printed)
    }

    fn publish(&self, records: &str) -> anyhow::Result<()> {
        let mut options = std::fs::File::options();
        let mut zone = options.create(true).append(true).open(self.file("zone"))?;
        Ok(zone.write_all(format!("{records}\n").as_bytes())?)
    }

    /// The value of `key` in a unit.
    fn setting(&self, unit: &str, key: &str) -> anyhow::Result<String> {
        let text = self.read(&format!("units/{unit}"))?;
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        Ok(value.with_context(|| format!("{unit} has no {key}"))?.to_owned())
    }

    /// Replaces systemd: runs the `ExecStart` of the services that `unit` wants, and then its own.
    async fn start_unit(&mut self, unit: &str) -> anyhow::Result<()> {
        let wanted = self.setting(unit, "Wants")?;
        let wanted = wanted.split(' ').filter(|name| name.ends_with(".service"));
        for name in wanted.chain([unit]) {
            let mut command = self.shell(&format!("exec {}", self.setting(name, "ExecStart")?));
            // PostgreSQL needs the unit's user. That user may be unable to reach the other programs.
            if let Ok(before) = self.setting(name, "ExecStartPre") {
                let mut before = self.shell(&before);
                let ran = before.uid(service_user()).current_dir("/").output().await?;
                ensure!(ran.status.success(), "{name}: {ran:?}");
                command.uid(service_user()).current_dir("/");
            }
            self.spawn(name, command)?;
        }
        let api = &self.environment["POSTRIDER__INGEST__LISTEN"];
        let health = &self.environment[HEALTH];
        let ready = eventually("Postrider is ready", PATIENCE, async || {
            let is_ready = get(health, "/readyz").await.is_ok_and(|(status, _)| status == 200);
            Ok((is_ready && TcpStream::connect(api).await.is_ok()).then_some(()))
        });
        let log = || self.read(&format!("{unit}.log")).unwrap_or_default();
        ready.await.with_context(log)
    }

    fn spawn(&mut self, name: &str, mut command: Command) -> anyhow::Result<()> {
        let log = self.file(&format!("{name}.log"));
        let child = Child::start(name, &mut command, &log)?;
        self.processes.push(child);
        Ok(())
    }

    async fn start_simulator(&mut self) -> anyhow::Result<()> {
        self.spawn("mailsim", self.shell(&format!("{HEALTH}=127.0.0.1:0 exec postrider mailsim")))?;
        let dns = &self.environment["POSTRIDER__MAILSIM__DNS_LISTEN"];
        eventually("the simulator listens", PATIENCE, async || {
            Ok(TcpStream::connect(dns).await.ok().map(drop))
        })
        .await
    }

    fn secrets(&self) -> anyhow::Result<Vec<String>> {
        let read = |name| self.read(&format!("etc/{name}"));
        SECRETS.into_iter().map(read).collect()
    }
}

const HEALTH: &str = "POSTRIDER__HEALTH__LISTEN";

/// The user of the services: the one who runs the test, but not root.
fn service_user() -> u32 {
    match rustix::process::geteuid().as_raw() {
        0 => 65534,
        own => own,
    }
}

fn without_sudo(command: &str) -> String {
    command.replace("sudo -u postrider ", "").replace("sudo ", "")
}

/// The rows of the table of DNS records in `text`, split into words.
fn records_in(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| matches!(row[..], ["A" | "MX" | "TXT", _, _, ..])).collect()
}

fn zone_of(printed: &str) -> String {
    let line = |row: Vec<&str>| {
        let (kind, name, value) = (row[0], row[1], row[2..].join(" "));
        match kind {
            "TXT" => format!("{name}. 60 IN TXT \"{value}\"\n"),
            _ => format!("{name}. 60 IN {kind} {value}\n"),
        }
    };
    records_in(printed).into_iter().map(line).collect()
}

#[tokio::test]
async fn five_steps_lead_to_a_signed_message_and_a_clean_doctor() -> anyhow::Result<()> {
    let steps = steps();
    assert_eq!(steps.len(), 5);
    let mut machine = Machine::new().await?;
    machine.start_simulator().await?;
    let mut outputs = Vec::new();
    for command in steps[1..].concat() {
        outputs.push(machine.follow(command).await?);
    }

    let (init, doctor) = (&outputs[0], &outputs[outputs.len() - 1]);
    assert_eq!(records_in(init), records_in(&machine.adapt(PAGE)));
    for command in [steps[2][0], steps[3][0], steps[3][1]] {
        ensure!(init.contains(&machine.adapt(command)), "{command} is not in {init}");
    }
    ensure!(
        doctor.contains("nats sync")
            && doctor.contains("PostgreSQL 1")
            && doctor.contains("append-only"),
        "{doctor}"
    );
    ensure!(!doctor.lines().any(|line| line.starts_with("bad")), "{doctor}");

    let ledger = machine.file("ledger");
    let arrived = eventually("the message arrives", PATIENCE, async || {
        Ok(mailsim::ledger::read(&ledger)?.pop())
    });
    let arrived = arrived.await?;
    let results = arrived.authentication.context("no content arrived")?;
    assert_eq!([results.dkim, results.spf, results.dmarc], ["pass"; 3]);
    ensure!(arrived.sender.ends_with("@bounces.shop.example"), "{}", arrived.sender);

    let admin = "POSTRIDER_API_KEY=$(cat /etc/postrider/admin-key) postrider tenant add acme";
    machine.run(admin).await?;
    bounces_come_back(&machine).await?;
    eventually("the log has the mail", PATIENCE, async || {
        let found = machine.attempt("postrider log").await?;
        Ok(found.out.contains("latebounce@").then_some(()))
    })
    .await?;
    for process in machine.processes.drain(..).rev() {
        process.stop(PATIENCE).await?;
    }
    Ok(())
}

/// A late bounce finds the feedback service by the records that `init` printed.
async fn bounces_come_back(machine: &Machine) -> anyhow::Result<()> {
    let send =
        "postrider send --from you@shop.example --to latebounce@gmail.example --text Hello -o json";
    let sent = machine.attempt(send).await?.json()?;
    let id = sent["message_id"].as_str().context("no message id")?;
    eventually("the bounce is recorded", PATIENCE, async || {
        let status = machine.attempt(&format!("postrider status {id}")).await?;
        Ok(status.out.contains("bounced").then_some(()))
    })
    .await
}

#[tokio::test]
async fn a_second_init_keeps_secrets_and_edits() -> anyhow::Result<()> {
    let machine = Machine::new().await?;
    let init = steps()[1][0];
    let refused = machine.attempt("postrider init --domain shop.example").await?;
    assert_eq!(refused.code, Some(2));
    ensure!(refused.err.contains("missing --hostname, --ip"), "{refused:?}");
    ensure!(!machine.file("etc").exists(), "a refused call wrote files");

    let printed = machine.run(init).await?;
    let secrets = machine.secrets()?;
    ensure!(!secrets.iter().any(|secret| printed.contains(secret.trim())), "{printed}");
    for name in SECRETS.into_iter().chain(["postrider.toml", "nats.conf", "redis.conf"]) {
        let mode = std::fs::metadata(machine.file("etc").join(name))?.permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let again = machine.run(init).await?;
    assert_eq!(again, printed.replace("created", "kept   "));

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
    assert_eq!(machine.secrets()?, secrets);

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
    let (init, root) = (steps()[1][0], machine.root.path().display());
    let prepare = |line: &str| format!("cd {root} && umask 022 && {line} && {init}");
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

    let printed = machine.attempt(&prepare("rm -r etc data && umask 077")).await?;
    ensure!(printed.code == Some(0) && !printed.err.contains(" read "), "{printed:?}");
    assert_eq!((mode("etc")?, mode("data")?), (0o755, 0o755));
    Ok(())
}
