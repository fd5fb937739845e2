//! Runs services until a signal ends them.

pub(crate) mod backups;
pub(crate) mod deps;
pub mod health_port;
pub(crate) mod machine;
mod ports;
mod suppressions;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use console::Console;
use delivery::Delivery;
use delivery::config::DaneMode;
use egress::Egress;
use feedback::Feedback;
use ingest::{Ingest, SiblingRoutes};
use mailsim::Mailsim;
use model::{Provider, SystemClock};
use queue::Queue;
use records::Records;
use records::problems::restarts::ProcessRun;
use runtime::{Shutdown, Tasks};

use self::health_port::ProcessStatus;
use self::machine::Machine;
use crate::command_line::Additions;
use crate::config::Config;
use crate::init::installation;
use crate::local::{Embedded, Playground};

/// Flags of `all`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AllArgs {
    /// Also start NATS, Redis and, if it is installed, PostgreSQL, as child processes on loopback.
    #[arg(long)]
    pub(crate) embedded: bool,

    /// The directory for the data of the embedded servers, and for the DNS records of a trial.
    #[arg(long, value_name = "DIR", default_value = "postrider-data")]
    pub(crate) data_dir: PathBuf,

    /// Also run the simulator, and send all mail to it. No mail leaves this machine.
    #[arg(long)]
    pub(crate) mailsim: bool,

    /// With --mailsim and your own servers: add a verified sample domain for the tenant of this API key, as --embedded does.
    #[arg(long, value_name = "KEY", requires = "mailsim", conflicts_with = "embedded")]
    pub(crate) trial_key: Option<String>,
}

/// How long background tasks may take to stop after the services have.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// The configuration key of the API's port.
const API_PORT: &str = "ingest.listen";
/// The shell's exit code for SIGINT (128 + 2).
const EXIT_INTERRUPTED: i32 = 130;

/// Serves until a signal starts a graceful shutdown. A second signal ends the process and its
/// children at once.
pub(crate) async fn run_until_signal<Serving>(
    serve: impl FnOnce(Shutdown) -> Serving,
) -> anyhow::Result<()>
where
    Serving: Future<Output = anyhow::Result<()>>,
{
    let shutdown = Shutdown::default();
    let second_signal = async {
        if let Err(error) = runtime::on_signal(&shutdown).await {
            tracing::error!(%error, "signal handlers not installed, stop the process with SIGKILL");
            std::future::pending::<()>().await;
        }
    };
    // Install the signal handlers before anything is started.
    tokio::select! {
        biased;
        () = second_signal => tracing::warn!("second signal, leaving work unfinished"),
        ended = serve(shutdown.clone()) => return ended,
    }
    std::process::exit(EXIT_INTERRUPTED)
}

/// Runs the ingest service.
pub(crate) async fn ingest(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let background = Tasks::with_own_shutdown(&shutdown);
    let queue = deps::queue(&config, &background, &shutdown).await?;
    let records = Records::new(&queue, &background, &shutdown);
    let run = machine::begin_run("ingest", &records, &background);
    Machine::of(&config).with_ingest(&config).watch(
        records.problems(),
        &observed.metrics,
        &background,
    );
    let suppressions = suppressions::follow(&queue, &background, &shutdown).await;
    backups::watch(&config, &records).await;
    let (deps, control) = deps::api(&config, &records, &suppressions, &observed, &shutdown).await?;
    let ingest = Ingest::bind(config.ingest, deps, &observed.ports).await?;
    observed.ports.require(API_PORT)?;
    ports::watch(&observed.ports, records.problems());
    let ended = serve_api(ingest, control, shutdown).await;
    close(&queue, &background, run, ended).await
}

/// Runs ingest, with the calls of control on its port.
async fn serve_api(
    ingest: Ingest,
    control: control::Deps,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let tasks = Tasks::new(shutdown.child());
    let access = ingest.access(&tasks).await;
    let routes = control::start(control, &access, &tasks).await?;
    ingest.run(access, routes, tasks).await
}

/// Runs a delivery worker.
pub(crate) async fn delivery(
    config: Config,
    observed: ProcessStatus,
    additions: Additions,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let background = Tasks::with_own_shutdown(&shutdown);
    let queue = deps::queue(&config, &background, &shutdown).await?;
    let records = Records::new(&queue, &background, &shutdown);
    let run = machine::begin_run("delivery", &records, &background);
    Machine::of(&config).with_delivery(&config).watch(
        records.problems(),
        &observed.metrics,
        &background,
    );
    let suppressions = suppressions::follow(&queue, &background, &shutdown).await;
    let hook = additions.hook;
    let deps =
        deps::delivery(&config, &records, suppressions, &observed, &background, hook).await?;
    let ended = Delivery::prepare(config.delivery, deps, &deps::host_name())?.run(shutdown).await;
    close(&queue, &background, run, ended).await
}

/// Runs the feedback service.
pub(crate) async fn feedback(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    config.domains.check_return_path_settings()?;
    let background = Tasks::with_own_shutdown(&shutdown);
    let queue = deps::queue_of_feedback(&config, &observed, &background, &shutdown).await?;
    let records = Records::new(&queue, &background, &shutdown);
    let run = machine::begin_run("feedback", &records, &background);
    Machine::of(&config).watch(records.problems(), &observed.metrics, &background);
    let deps = deps::feedback(&config, &records, &observed).await?;
    let deps = deps.context("use domains.return_path_host")?;
    ports::watch(&observed.ports, records.problems());
    let ended = Feedback::bind(config.feedback, deps, &observed.ports).await?.run(shutdown).await;
    close(&queue, &background, run, ended).await
}

/// Runs the proxy.
pub(crate) async fn egress(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let egress =
        Egress::bind(config.required_egress()?, &observed.metrics, &observed.ports).await?;
    observed.ports.require("egress.listen")?;
    egress.run(observed.health.of("egress"), shutdown).await
}

/// Runs the events service.
pub(crate) async fn events(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let background = Tasks::with_own_shutdown(&shutdown);
    let queue = deps::queue(&config, &background, &shutdown).await?;
    let records = Records::new(&queue, &background, &shutdown);
    let run = machine::begin_run("events-service", &records, &background);
    Machine::of(&config).watch(records.problems(), &observed.metrics, &background);
    let deps = deps::events(&config, &records, &observed)?;
    let ended = events::run(config.events, deps, shutdown).await;
    close(&queue, &background, run, ended).await
}

/// Runs the web console.
pub(crate) async fn console(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let console = bind_console(&config, config.ingest.listen, &observed).await?;
    observed.ports.require("console.listen")?;
    console.run(shutdown).await
}

/// Runs the console once this process has bound the API's port. Before that, the console could send keys to another
/// program on that port.
async fn console_after_api(
    console: Console,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    observed.health.of("console").not_ready("waits for the port of the API");
    match shutdown.token().run_until_cancelled(observed.ports.wait_for(API_PORT)).await {
        Some(()) => console.run(shutdown).await,
        None => Ok(()),
    }
}

/// Opens the console's port. Without `console.api_url`, it calls the service that listens on `ingest`.
async fn bind_console(
    config: &Config,
    mut ingest: SocketAddr,
    observed: &ProcessStatus,
) -> anyhow::Result<Console> {
    match ingest {
        _ if !ingest.ip().is_unspecified() => {}
        SocketAddr::V4(_) => ingest.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => ingest.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    let url = config.console.api_url.clone();
    let url = url.unwrap_or_else(|| format!("http://{ingest}"));
    let deps = console::Deps {
        api: cli::endpoint(&url, None).context("use console.api_url")?,
        clock: Arc::new(SystemClock),
        health: observed.health.of("console"),
    };
    Console::bind(config.console.clone(), deps, &observed.ports).await
}

/// Runs the simulator.
pub(crate) async fn mailsim(
    config: Config,
    observed: ProcessStatus,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let mailsim = Mailsim::bind(config.mailsim, Arc::new(SystemClock)).await?;
    observed.health.of("mailsim").ready();
    mailsim.run(shutdown).await
}

/// Runs all services in this process, optionally with embedded servers.
pub(crate) async fn all(
    mut config: Config,
    observed: ProcessStatus,
    args: AllArgs,
    additions: Additions,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    config.nats.default_to_one_lane();
    if !args.embedded {
        let prepare = |key| Playground::prepare(&args.data_dir, Some(key), &mut config);
        let playground = args.trial_key.as_deref().map(prepare).transpose()?;
        return services(config, observed, args.mailsim, playground, additions, shutdown).await;
    }
    let mut embedded = Embedded::start(&args.data_dir, &mut config).await?;
    let playground = if args.mailsim {
        Some(Playground::embedded(&embedded, &mut config)?)
    } else {
        embedded.print_access();
        None
    };
    // Keep the servers running during shutdown too: a supervisor may signal them at the same time.
    let ended = tokio::select! {
        ended = services(config, observed, args.mailsim, playground, additions, shutdown) => ended,
        error = embedded.supervise() => Err(error),
    };
    embedded.stop().await;
    ended
}

/// Runs all services as separate tasks that one signal ends.
async fn services(
    mut config: Config,
    observed: ProcessStatus,
    mailsim: bool,
    mut playground: Option<Playground>,
    additions: Additions,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let background = Tasks::with_own_shutdown(&shutdown);
    let services = Tasks::new(shutdown.clone());
    // Before the queue is set up, which needs a server that can write.
    if let Some(nats) = installation::supervised_nats(&config) {
        background.spawn_until_shutdown("restart NATS after a full disk", async move {
            match nats.restart_after_full_disk().await {}
        });
    }
    let queue = deps::queue(&config, &background, &shutdown).await?;
    let records = Records::new(&queue, &background, &shutdown);
    let run = machine::begin_run("all", &records, &background);
    records.problems().use_remedies(installation::remedies(&config));
    let machine = Machine::of(&config).with_ingest(&config).with_delivery(&config);
    machine.watch(records.problems(), &observed.metrics, &background);
    ports::watch(&observed.ports, records.problems());
    let feedback = match deps::feedback(&config, &records, &observed).await? {
        Some(deps) => Some(Feedback::bind(config.feedback.clone(), deps, &observed.ports).await?),
        None => None,
    };
    if mailsim {
        if let Some(feedback) = &feedback {
            config.mailsim.returns_port = feedback.local_addr()?.port();
        }
        let mailsim = Mailsim::bind(config.mailsim.clone(), Arc::new(SystemClock)).await?;
        config.delivery.dns_servers = vec![mailsim.dns_addr()];
        config.delivery.mx_port = mailsim.mx_port();
        let simulated = config.mailsim.providers.iter().map(|provider| {
            let hosts = provider.domains.iter().map(|domain| format!(".{domain}"));
            (Provider::new(&provider.name), hosts.collect())
        });
        config.delivery.providers.extend(simulated);
        // The simulator's DNS is not signed.
        if config.delivery.tls.dane == DaneMode::Auto {
            config.delivery.tls.dane = DaneMode::Off;
        }
        let own_name = || "mail.postrider.example".to_owned();
        config.delivery.ehlo_name.get_or_insert_with(own_name);
        config.delivery.dialable = vec!["127.0.0.0/8".parse().context("read the loopback range")?];
        let until = background.shutdown().clone();
        background.spawn_vital("mailsim", mailsim.run(until));
    }
    if let Some(egress) = &config.egress {
        // It ends after the worker, which may still send through it.
        let egress = Egress::bind(egress, &observed.metrics, &observed.ports).await?;
        let until = background.shutdown().clone();
        background.spawn_vital("egress", egress.run(observed.health.of("egress"), until));
    }
    let suppressions = suppressions::follow(&queue, &background, &shutdown).await;
    backups::watch(&config, &records).await;
    let (ingest_deps, control) =
        deps::api(&config, &records, &suppressions, &observed, &shutdown).await?;
    let mut ingest = Ingest::bind(config.ingest.clone(), ingest_deps, &observed.ports).await?;
    if mailsim {
        // A trial calls its own API to add its first domain.
        observed.ports.require(API_PORT)?;
    }
    let address = ingest.local_addr()?;
    let mut neighbours =
        SiblingRoutes { console: None, links: feedback.as_ref().and_then(Feedback::pages) };
    if config.console.listen.is_some() {
        let console = bind_console(&config, address, &observed).await?;
        if let Some(playground) = &mut playground {
            playground.invite_to(&console);
        }
        neighbours.console = Some(console.pages());
        services
            .spawn_vital("console", console_after_api(console, observed.clone(), shutdown.clone()));
    }
    ingest.publish(neighbours);
    let hook = additions.hook;
    let delivery_deps =
        deps::delivery(&config, &records, suppressions, &observed, &background, hook).await?;
    let delivery = Delivery::prepare(config.delivery.clone(), delivery_deps, &deps::host_name())?;
    let events_deps = deps::events(&config, &records, &observed)?;
    let events = events::run(config.events.clone(), events_deps, shutdown.clone());
    services.spawn_vital("events", events);
    services.spawn_vital("ingest", serve_api(ingest, control, shutdown.clone()));
    services.spawn_vital("delivery", delivery.run(shutdown.clone()));
    if let Some(feedback) = feedback {
        services.spawn_vital("feedback", feedback.run(shutdown.clone()));
    }
    if let Some(playground) = playground {
        services.spawn("add the first domain", playground.open(address, observed.health_address));
    }
    shutdown.requested().await;
    if let Err(busy) = services.finish(config.delivery.drain_deadline + SHUTDOWN_GRACE).await {
        tracing::warn!(%busy, "services stopped at their deadline");
    }
    close(&queue, &background, run, services.failure().map_or(Ok(()), Err)).await
}

/// Stops the background tasks, and then the queue that they use. Returns the error of a vital task if one has failed,
/// and otherwise `ended`.
async fn close(
    queue: &Queue,
    background: &Tasks,
    run: ProcessRun,
    ended: anyhow::Result<()>,
) -> anyhow::Result<()> {
    background.shutdown().request();
    if let Err(busy) = background.finish(SHUTDOWN_GRACE).await {
        tracing::debug!(%busy, "background tasks ended with the process");
    }
    let ended = background.failure().map_or(ended, Err);
    if ended.is_ok() {
        run.end().await;
    }
    queue.close().await;
    ended
}
