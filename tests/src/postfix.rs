//! Runs a private instance of Debian's Postfix. It accepts local mail and passes it to a given
//! relay. Needs root.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use postrider::local::{Child, free_port};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::{PATIENCE, eventually};

const POSTFIX: &str = "/usr/sbin/postfix";
const STOP: Duration = Duration::from_secs(20);
/// Where Debian keeps the services as shipped.
const MASTER: &str = "/usr/share/postfix/master.cf.dist";
/// The mail log, in the instance's directory.
const LOG: &str = "mail.log";
/// The files that name lookups need inside the queue directory, where most services are chrooted.
const LOOKUPS: [&str; 4] = ["services", "hosts", "nsswitch.conf", "resolv.conf"];

/// A running instance.
pub struct Postfix {
    child: Option<Child>,
    etc: PathBuf,
    log: PathBuf,
    /// Its SMTP port on loopback.
    pub port: u16,
}

impl Postfix {
    /// Starts an instance in `dir`. `relaying` holds the lines of main.cf that configure the relay.
    pub async fn start(dir: &Path, relaying: &str) -> anyhow::Result<Self> {
        let port = free_port()?.port();
        let etc = lay_out(dir, port, relaying)?;
        let mut command = Command::new(POSTFIX);
        command.arg("-c").arg(&etc).arg("start-fg");
        let output = dir.join("postfix.log");
        let child = Child::start("postfix", &mut command, &output)?;
        let postfix = Self { child: Some(child), etc, log: dir.join(LOG), port };
        let listens = eventually("Postfix listens", PATIENCE, async || {
            let connected = TcpStream::connect(("127.0.0.1", port)).await;
            Ok(connected.ok().map(drop))
        });
        let listens = listens.await;
        listens.with_context(|| format!("start Postfix; see {}", output.display()))?;
        Ok(postfix)
    }

    /// Its mail log so far.
    pub fn log(&self) -> anyhow::Result<String> {
        let read = std::fs::read_to_string(&self.log);
        read.with_context(|| format!("read {}", self.log.display()))
    }

    /// Its master process, if it runs. All others are its descendants.
    pub fn pids(&self) -> Vec<u32> {
        self.child.as_ref().and_then(Child::pid).into_iter().collect()
    }

    /// Stops it gracefully.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        order(&self.etc, "stop")?;
        match self.child.take() {
            Some(child) => child.stop(STOP).await.map(drop),
            None => Ok(()),
        }
    }
}

impl Drop for Postfix {
    /// Postfix's master leaves our child's process group, so it needs a command to stop.
    fn drop(&mut self) {
        if self.child.is_some()
            && let Err(error) = order(&self.etc, "abort")
        {
            eprintln!("Postfix may still run: {error:#}");
        }
    }
}

fn order(etc: &Path, verb: &str) -> anyhow::Result<()> {
    let ordered = std::process::Command::new(POSTFIX).arg("-c").arg(etc).arg(verb).output();
    ordered.map(drop).with_context(|| format!("run postfix {verb}"))
}

/// Creates the instance's directories and files, and returns the path of its configuration.
fn lay_out(dir: &Path, port: u16, relaying: &str) -> anyhow::Result<PathBuf> {
    let etc = dir.join("etc");
    let queue = dir.join("queue");
    let data = dir.join("data");
    for made in [&etc, &data, &queue.join("etc")] {
        std::fs::create_dir_all(made).with_context(|| format!("create {}", made.display()))?;
    }
    let owned = std::process::Command::new("chown").arg("postfix").arg(&data).status();
    ensure!(
        owned.context("run chown")?.success(),
        "cannot give {} to the user postfix; run as root",
        data.display()
    );
    for name in LOOKUPS {
        let from = Path::new("/etc").join(name);
        if from.exists() {
            std::fs::copy(&from, queue.join("etc").join(name))
                .with_context(|| format!("copy {}", from.display()))?;
        }
    }
    let write = |name: &str, text: String| {
        let file = etc.join(name);
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))
    };
    let settings = main_cf(&queue, &data, &dir.join(LOG));
    write("main.cf", settings + relaying)?;
    let shipped = std::fs::read_to_string(MASTER).with_context(|| format!("read {MASTER}"))?;
    write("master.cf", master_cf(&shipped, port))?;
    Ok(etc)
}

/// The shipped settings first, then ours.
fn main_cf(queue: &Path, data: &Path, log: &Path) -> String {
    let queue = queue.display();
    let data = data.display();
    let log = log.display();
    format!(
        "smtpd_banner = $myhostname ESMTP $mail_name (Debian/GNU)\n\
         biff = no\n\
         append_dot_mydomain = no\n\
         readme_directory = no\n\
         compatibility_level = 3.6\n\
         smtpd_relay_restrictions = permit_mynetworks permit_sasl_authenticated defer_unauth_destination\n\
         mailbox_size_limit = 0\n\
         recipient_delimiter = +\n\
         \n\
         queue_directory = {queue}\n\
         data_directory = {data}\n\
         myhostname = postfix.example\n\
         mydestination =\n\
         maillog_file_prefixes = /\n\
         alias_maps =\n\
         alias_database =\n\
         mynetworks = 127.0.0.0/8\n\
         inet_interfaces = loopback-only\n\
         inet_protocols = ipv4\n\
         smtpd_tls_security_level = none\n\
         maillog_file = {log}\n"
    )
}

/// The shipped services, with the server on a port of ours.
fn master_cf(shipped: &str, port: u16) -> String {
    let service = |line: &str| {
        let is_server = line.starts_with("smtp ") && line.contains(" inet ");
        if is_server {
            format!("127.0.0.1:{port} inet n - y - - smtpd\n")
        } else {
            format!("{line}\n")
        }
    };
    shipped.lines().map(service).collect()
}
