//! The commands and their flags.

mod completions;
mod help;
#[cfg(test)]
mod mentions;
mod parse;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Parser, Subcommand};
use cli::Output;
use cli::print::{EXIT_REFUSED, Failure, print, print_unescaped};
use runtime::Tasks;
use telemetry::Telemetry;

use crate::backup::restore;
use crate::config::{Config, keys, reference, simulator_reference};
use crate::local::Playground;
use crate::serve::health_port;
use crate::serve::health_port::ProcessStatus;
use crate::{backup, demo, doctor, init, serve, unread};

/// The configuration that `init` writes.
const SERVER_CONFIG: &str = "/etc/postrider/postrider.toml";

/// Self-hosted, high-volume email sending.
#[derive(Debug, Parser)]
#[command(
    name = "postrider",
    version = env!("POSTRIDER_VERSION"),
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Cli {
    /// Configuration file (TOML, or JSON). Variables such as POSTRIDER__INGEST__LISTEN override it. Default for
    /// doctor, backup, unread and --check-config: /etc/postrider/postrider.toml, if it exists.
    #[arg(long, short, global = true, env = "POSTRIDER_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,

    /// Check the configuration, report its errors, and exit.
    #[arg(long, global = true)]
    check_config: bool,

    /// The output format of the command and of its errors.
    #[arg(long, short, value_enum)]
    output: Option<Output>,

    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(flatten)]
    Service(Service),
    #[command(flatten)]
    Client(Box<Client>),
    #[command(flatten)]
    Tool(Tool),
}

/// The maintenance commands, which run on the installation's machine.
#[derive(Debug, Subcommand)]
enum Tool {
    /// Show the current problems, and check everything that a service needs. Shows what to fix. Run it on the machine
    /// of the service.
    Doctor(doctor::DoctorArgs),
    /// Write a backup without stopping the services. It contains the configuration, secrets, records and message log,
    /// but no queued mail.
    Backup(backup::BackupArgs),
    /// Set up an empty machine from a backup. With --config, only restore the data into the empty servers that the
    /// configuration names.
    Restore(restore::RestoreArgs),
}

/// The commands that read the configuration. Most run until they get a signal.
#[derive(Debug, Subcommand)]
enum Service {
    /// Accept messages over HTTP, gRPC and SMTP. This is the ingest service.
    Ingest,
    /// Send queued messages over SMTP. This is a delivery worker.
    Delivery,
    /// Receive bounces and complaints. This is the feedback service, which turns them into events.
    Feedback,
    /// Run the egress proxy. This SOCKS5 proxy lets workers send from this machine's IP addresses. It needs neither
    /// NATS nor Redis.
    Egress,
    /// Send webhooks, and write the message log. This is the events service.
    #[command(name = "events-service")]
    Events,
    /// Serve the web console. It needs only the API, and neither NATS nor Redis.
    Console,
    /// Print incoming mail that needs human review. The feedback service keeps it. The output is in mbox format.
    Unread,
    /// Simulate mailbox providers and their DNS on loopback.
    Mailsim,
    /// Run every service except the proxy in one process.
    All(serve::AllArgs),
}

impl Service {
    /// The name of this process in telemetry.
    fn name(&self) -> &'static str {
        match self {
            Self::Ingest => "postrider-ingest",
            Self::Delivery => "postrider-delivery",
            Self::Feedback => "postrider-feedback",
            Self::Egress => "postrider-egress",
            Self::Events => "postrider-events",
            Self::Console => "postrider-console",
            Self::Unread => "postrider-unread",
            Self::Mailsim => "postrider-mailsim",
            Self::All(_) => "postrider",
        }
    }

    /// Whether it runs until it gets a signal, and so needs health checks.
    fn has_health_port(&self) -> bool {
        !matches!(self, Self::Unread)
    }

    /// Runs those startup checks of the service that need no network and no files.
    fn check(&self, config: &Config) -> anyhow::Result<()> {
        match self {
            Self::Ingest => config.ingest.check_listeners(),
            Self::Feedback => config.domains.check_return_path_settings(),
            Self::Egress => config.required_egress().map(drop),
            Self::All(args) if !args.embedded => config.ingest.check_listeners(),
            Self::All(_) | Self::Delivery | Self::Events | Self::Console => Ok(()),
            Self::Unread | Self::Mailsim => Ok(()),
        }
    }
}

/// Fails if the certificate or the secret cannot be used. A restart would not help, so this counts as a fault of the
/// configuration.
fn check_files(config: &Config) -> anyhow::Result<()> {
    ingest::check_certificate(&config.ingest)?;
    config.domains.sealer().map(drop)
}

/// Fails if the services of an installation of `init` could not use one of their files. Other configurations may be
/// meant for another machine.
fn check_installation(config: &Config) -> anyhow::Result<()> {
    let faults = config.installation.iter().flat_map(|_| doctor::files::faults(config));
    let faults = Vec::from_iter(faults.map(|(_, fault)| fault));
    anyhow::ensure!(faults.is_empty(), faults.join("\n"));
    Ok(())
}

/// The commands that do not read the configuration.
#[derive(Debug, Subcommand)]
enum Client {
    /// Set up this machine. Writes the configuration, starts Postrider, and prints the DNS records.
    Init(Box<init::InitArgs>),
    /// Undo init, to start over. Deletes the configuration and all data, and keeps the backups. Asks first, and refuses while mail is waiting.
    Reset(init::reset::ResetArgs),
    #[command(flatten)]
    Api(Box<cli::Command>),
    /// Send 5,000 messages through a cluster on this machine. Starts the cluster, and compares all records at the end.
    Demo(demo::DemoArgs),
    /// Print all configuration keys, as Markdown.
    ConfigReference {
        /// Print the simulator's keys instead.
        #[arg(long)]
        simulator: bool,
    },
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// Extensions for a custom build of the program.
#[derive(Default)]
pub struct Additions {
    /// A hook that delivery calls for each job before it is sent.
    pub hook: Option<Arc<dyn delivery::Hook>>,
}

/// Runs the command line and returns the process's exit code.
pub fn main() -> ExitCode {
    main_with(Additions::default())
}

/// Like [`main`], for a custom build with extensions.
pub fn main_with(additions: Additions) -> ExitCode {
    let cli = match parse::parse(&std::env::args_os().collect::<Vec<_>>()) {
        Ok(cli) => cli,
        Err(exit_code) => return exit_code,
    };
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        return Failure::new(1, "another TLS provider is installed already").print();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let ended = match runtime {
        Ok(runtime) => runtime.block_on(run(cli, additions)),
        Err(error) => Err(anyhow::Error::new(error).context("start the runtime")),
    };
    ended.unwrap_or_else(|error| Failure::from(error).print())
}

async fn run(cli: Cli, additions: Additions) -> anyhow::Result<ExitCode> {
    match &cli.verb {
        Verb::Client(client) if !cli.check_config => return run_client(client).await,
        Verb::Tool(Tool::Restore(args))
            if cli.config.is_none() && args.only.is_none() && !cli.check_config =>
        {
            return restore::restore_machine(args).await;
        }
        Verb::Client(_) | Verb::Tool(_) | Verb::Service(_) => {}
    }
    let file = config_file(&cli);
    let config =
        match runtime::check_environment(&keys()).and_then(|()| Config::load(file.as_deref())) {
            Ok(config) => config,
            Err(error) => return Ok(refuse(&error)),
        };
    let checked = match &cli.verb {
        Verb::Service(service) if cli.check_config => {
            service.check(&config).and_then(|()| check_installation(&config))
        }
        Verb::Service(service @ Service::All(args)) if !args.embedded => {
            service.check(&config).and_then(|()| check_files(&config))
        }
        Verb::Client(_) | Verb::Tool(_) | Verb::Service(_) => Ok(()),
    };
    if let Err(error) = checked {
        return Ok(refuse(&format!("{error:#}")));
    }
    match cli.verb {
        Verb::Tool(tool) if !cli.check_config => {
            return run_tool(&tool, &config, file.as_deref()).await;
        }
        Verb::Service(service) if !cli.check_config => {
            run_service(service, config, additions).await?
        }
        Verb::Client(_) | Verb::Tool(_) | Verb::Service(_) => print("the configuration is valid")?,
    }
    Ok(ExitCode::SUCCESS)
}

/// The configuration file: the one that was given, or else the server's default. Services never fall back to the
/// default, because a trial would then join the production queue.
fn config_file(cli: &Cli) -> Option<PathBuf> {
    let looks_after_server =
        cli.check_config || matches!(cli.verb, Verb::Tool(_) | Verb::Service(Service::Unread));
    let of_server =
        Some(PathBuf::from(SERVER_CONFIG)).filter(|file| looks_after_server && file.exists());
    cli.config.clone().or(of_server)
}

async fn run_tool(tool: &Tool, config: &Config, file: Option<&Path>) -> anyhow::Result<ExitCode> {
    match tool {
        Tool::Doctor(args) => doctor::run(config, args).await,
        Tool::Backup(args) => backup::run(config, file, args).await,
        Tool::Restore(args) => restore::restore_servers(config, args).await,
    }
}

/// Prints the errors in the configuration, and returns exit code 2.
fn refuse(error: &impl Display) -> ExitCode {
    let message = format!("the configuration is not valid:\n{error}");
    Failure::new(EXIT_REFUSED, message).print()
}

async fn run_service(service: Service, config: Config, additions: Additions) -> anyhow::Result<()> {
    let telemetry = Telemetry::start(config.telemetry.settings(service.name()))?;
    let filter = match &service {
        Service::All(args) if args.embedded && args.mailsim => Playground::log_filter(&config.log),
        _ => &config.log.filter,
    };
    telemetry.start_logs(config.log.format, filter)?;
    runtime::raise_open_files();
    let mut observed = ProcessStatus::of(&telemetry);
    let run = async |shutdown| {
        // The health port answers until the process exits, also while the services shut down.
        let port_tasks = Tasks::with_own_shutdown(&shutdown);
        if service.has_health_port() {
            port_tasks.spawn_until_shutdown(
                "notify systemd",
                runtime::notify_systemd(observed.health.clone()),
            );
            observed.health_address =
                health_port::start(&config.health, observed.clone(), &port_tasks).await?;
        }
        let ended = match service {
            Service::Ingest => serve::ingest(config, observed, shutdown).await,
            Service::Delivery => serve::delivery(config, observed, additions, shutdown).await,
            Service::Feedback => serve::feedback(config, observed, shutdown).await,
            Service::Egress => serve::egress(config, observed, shutdown).await,
            Service::Events => serve::events(config, observed, shutdown).await,
            Service::Console => serve::console(config, observed, shutdown).await,
            Service::Unread => unread::run(&config).await,
            Service::Mailsim => serve::mailsim(config, observed, shutdown).await,
            Service::All(args) => serve::all(config, observed, args, additions, shutdown).await,
        };
        port_tasks.failure().map_or(ended, Err)
    };
    let ended = serve::run_until_signal(run).await;
    telemetry.end().await;
    ended
}

async fn run_client(client: &Client) -> anyhow::Result<ExitCode> {
    match client {
        Client::Init(args) => init::run(args),
        Client::Reset(args) => init::reset::run(args).await,
        Client::Api(command) => command.run().await,
        Client::Demo(args) => demo::run(args).await,
        Client::ConfigReference { simulator } => {
            let page = if *simulator { simulator_reference() } else { reference() };
            print(page.trim_end())?;
            Ok(ExitCode::SUCCESS)
        }
        Client::Completions { shell } => {
            print_unescaped(completions::script(*shell).trim_end())?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RawConfig;

    fn service(verb: &str) -> Service {
        match Cli::try_parse_from(["postrider", verb]).unwrap().verb {
            Verb::Service(service) => service,
            other => panic!("{other:?} is no service"),
        }
    }

    #[test]
    fn a_command_that_exits_by_itself_has_no_health_port() {
        assert!(!service("unread").has_health_port());
        assert!(service("delivery").has_health_port());
    }

    #[test]
    fn a_configuration_is_checked_for_the_service_that_is_named() {
        let mut raw = RawConfig::default();
        let listener = r#"{"listen": "127.0.0.1:587"}"#;
        raw.ingest.smtp.listeners = vec![serde_json::from_str(listener).unwrap()];
        let config = Config::try_from(raw).unwrap();
        for (verb, key) in [
            ("ingest", "ingest.tls.certificate"),
            ("all", "ingest.tls.certificate"),
            ("feedback", "domains.return_path_host"),
            ("egress", "egress.listen"),
        ] {
            let refused = service(verb).check(&config).unwrap_err().to_string();
            assert!(refused.contains(key), "{verb}: {refused}");
        }
        assert!(service("delivery").check(&config).is_ok());
    }
}
