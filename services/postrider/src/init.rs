//! `postrider init`: writes the files of an installation on one machine, and prints what to do next.
//!
//! Starts nothing, and does not use the network. Never replaces a secret. Replaces another file only with
//! `--overwrite`, because the operator may have edited it.

mod answers;
mod database;
mod files;
mod machine;
mod next_steps;
mod plan;
mod units;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use cli::print::{print, print_stderr, refused};
use model::{Address, Domain, Endpoint};

use self::answers::Answers;
use self::machine::Machine;

/// Flags of `init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The domain that you send mail from, such as shop.example.
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<Domain>,

    /// The public host name of this machine, such as mail.shop.example.
    #[arg(long, value_name = "NAME")]
    hostname: Option<Domain>,

    /// The public IPv4 address of this machine.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<Ipv4Addr>,

    /// Your own address. It gets a mail when a problem begins or ends.
    #[arg(long, value_name = "ADDRESS")]
    contact: Option<Address>,

    /// Send all mail through this relay, such as smtp.example.com:587. Use it if outgoing port 25 is blocked.
    #[arg(long, value_name = "HOST:PORT")]
    relay: Option<Endpoint>,

    /// Keep the message log in an existing PostgreSQL, whose URL is in this file. By default, Postrider gets its own.
    #[arg(long, value_name = "FILE")]
    postgres_url_file: Option<PathBuf>,

    /// Run without the message log, and so without search and statistics.
    #[arg(long, conflicts_with = "postgres_url_file")]
    no_message_log: bool,

    /// The user that the services run as. It must exist.
    #[arg(long, value_name = "USER", default_value = "postrider")]
    user: String,

    /// Replace configuration files and units that differ. Secrets are never replaced.
    #[arg(long)]
    overwrite: bool,

    #[command(flatten)]
    ports: Ports,

    #[command(flatten)]
    directories: Directories,
}

/// Where the services listen.
#[derive(Debug, Args)]
#[command(next_help_heading = "Ports")]
struct Ports {
    /// Where your applications submit mail by SMTP, with STARTTLS and a password.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:587")]
    smtp_listen: SocketAddr,

    /// Where bounces and complaints arrive. Mail servers send them only to port 25.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:25")]
    feedback_listen: SocketAddr,

    /// The port of NATS, on loopback.
    #[arg(long, value_name = "PORT", default_value_t = 4222, value_parser = clap::value_parser!(u16).range(1..))]
    nats_port: u16,

    /// The monitoring port of NATS, on loopback.
    #[arg(long, value_name = "PORT", default_value_t = 8222, value_parser = clap::value_parser!(u16).range(1..))]
    nats_monitor_port: u16,
}

/// Where the files go.
#[derive(Debug, Args)]
#[command(next_help_heading = "Directories")]
struct Directories {
    /// The directory for the configuration and the secrets.
    #[arg(long, value_name = "DIR", default_value = "/etc/postrider")]
    config_dir: PathBuf,

    /// The directory for queued mail, and the data of Redis and PostgreSQL.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/postrider")]
    data_dir: PathBuf,

    /// The directory for the systemd units.
    #[arg(long, value_name = "DIR", default_value = "/etc/systemd/system")]
    unit_dir: PathBuf,
}

/// A problem that the operator can correct with another flag or answer. The text names the remedy.
#[derive(Debug)]
struct Refusal(String);

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

/// Exit codes: 0 done, 1 a file cannot be read or written, 2 refused before any file was written.
pub(crate) fn run(args: &InitArgs) -> anyhow::Result<ExitCode> {
    match install(args) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if error.is::<Refusal>() => Err(refused(error)),
        Err(error) => Err(error),
    }
}

fn install(args: &InitArgs) -> anyhow::Result<()> {
    let answers = Answers::collect(args)?;
    let machine = Machine::inspect(args, answers.ip)?;
    machine.create_directories()?;
    let files = plan::files(&answers, &args.ports, &machine)?;
    if !args.overwrite {
        files::refuse_changes(&files)?;
    }
    for file in &files {
        let action = file.write()?;
        print(format!("{action:<9} {}", file.path.display()))?;
    }
    print(next_steps::text(&answers, &machine, &files))?;
    for warning in machine.warnings(answers.ip, &args.ports, &files) {
        print_stderr(format!("warning: {warning}"));
    }
    Ok(())
}
