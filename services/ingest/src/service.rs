//! Starts and stops the listener and the tasks of the service.

mod records;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::Context as _;
use api::v1::admin_server::AdminServer;
use api::v1::limits_server::LimitsServer;
use api::v1::messages_server::MessagesServer;
use api::v1::operations_server::OperationsServer;
use api::v1::sources_server::SourcesServer;
use api::v1::submission_server::SubmissionServer;
use api::v1::suppressions_server::SuppressionsServer;
use api::v1::warm_ups_server::WarmUpsServer;
use api::v1::webhooks_server::WebhooksServer;
use axum::Router;
use classify::Classifier;
use history::History;
use message_log::MessageLog;
use model::{Clock, DirectoryRecord};
use queue::{Directory, Erasures, Queue};
use runtime::{ServiceHealth, Shutdown, Tasks};
use telemetry::{Metrics, Traces};
use tokio::net::TcpListener;
use tonic::codec::CompressionEncoding;
use tonic_health::server::HealthReporter;

use crate::accept::agent::SubmissionAgent;
use crate::accept::alignment::Alignment;
use crate::accept::copy_memory::CopyMemory;
use crate::accept::kept_content::ContentKeeper;
use crate::accept::lane_chooser::LaneChooser;
use crate::accept::quotas::QuotaMeter;
use crate::accept::readiness::{Readiness, Reporter};
use crate::accept::{Acceptor, large_bodies, readiness};
use crate::access::certificate::Certificate;
use crate::access::keys::Keys;
use crate::access::memory::Memory;
use crate::audit::{self, Trail};
use crate::bounce_mail::Bouncer;
use crate::config::Config;
use crate::control::admin::{AdminService, DomainDeps, Remover, Tenants};
use crate::control::limits::LimitsService;
use crate::control::messages::{MessagesService, projection};
use crate::control::operations::{Jobs, OperationsService, Orders, Snapshots};
use crate::control::privacy::follow_erasures;
use crate::control::sources::{Checker, SourcesService};
use crate::control::suppressions::SuppressionDeps;
use crate::control::warm_up::WarmUpService;
use crate::control::{admin, suppressions, webhooks};
use crate::grpc::admission::Admission;
use crate::grpc::connections;
use crate::grpc::submission::SubmissionService;
use crate::metrics::{QUEUE_USAGE, Tally, measure_capacity};
use crate::smtp::SmtpListeners;

/// How long shutdown waits for pending writes to Redis.
const REDIS_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies of ingest.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The timelines.
    pub history: History,
    /// The message log, if there is a database.
    pub log: Option<MessageLog>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// The dependencies for managing sending domains.
    pub domains: DomainDeps,
    /// The suppression list.
    pub suppressions: SuppressionDeps,
    /// The addresses that the URL of a webhook may name.
    pub webhook_addresses: routing::Dialable,
    /// Reports whether the service accepts messages.
    pub health: ServiceHealth,
    /// The registry for its metrics.
    pub metrics: Metrics,
    /// Starts the traces of messages.
    pub traces: Traces,
}

/// An ingest service that is bound to its address and not yet running.
pub struct Ingest {
    config: Config,
    deps: Deps,
    listener: TcpListener,
    certificate: Option<Arc<Certificate>>,
    smtp: SmtpListeners,
}

impl Ingest {
    /// Binds the listeners, and reads the certificate.
    pub async fn bind(config: Config, deps: Deps) -> anyhow::Result<Self> {
        let certificate = config.tls.clone().map(Certificate::read).transpose()?;
        let smtp = SmtpListeners::bind(&config, certificate.as_ref()).await?;
        let listener = TcpListener::bind(config.listen).await;
        let listener =
            listener.with_context(|| format!("listen on ingest.listen {}", config.listen))?;
        Ok(Self {
            config,
            deps,
            listener,
            certificate,
            smtp,
        })
    }

    /// The address of the API.
    pub fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.listener
            .local_addr()
            .context("read the listener's address")
    }

    /// The addresses of the SMTP listeners, in the order of `ingest.smtp.listeners`.
    pub fn smtp_addrs(&self) -> anyhow::Result<Vec<SocketAddr>> {
        self.smtp.addresses().context("read a listener's address")
    }

    /// Serves until `shutdown`. Then finishes the open calls.
    pub async fn run(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let Self {
            config,
            mut deps,
            listener,
            certificate,
            smtp,
        } = self;
        let drain_deadline = config.drain_deadline;
        let tasks = Tasks::new(shutdown.child());
        let memory = Arc::new(Memory::new(config.memory));
        let erasures;
        (erasures, deps.history) = follow_erasures(&deps.queue, deps.history.clone(), &tasks).await;
        let Services {
            routes,
            agent,
            keys,
        } = start_services(config.clone(), &memory, &deps, &erasures, &tasks).await?;
        let project = projection::run(
            deps.queue.event_reader(),
            deps.history.clone(),
            erasures,
            tasks.shutdown().clone(),
        );
        tasks.spawn("project timelines", project);
        let (keep_time, end) = (deps.queue.keep_time(), tasks.shutdown().clone());
        tasks.spawn("keep time", async move {
            tokio::select! {
                () = keep_time => {}
                () = end.requested() => {}
            }
        });
        let tls = certificate
            .as_ref()
            .map(|one| one.server(&["h2", "http/1.1"]));
        if let Some(certificate) = certificate {
            certificate.observe(&deps.metrics);
            let following = tasks.shutdown().token();
            let following = following.run_until_cancelled_owned(certificate.follow());
            tasks.spawn("follow the certificate", following);
        }
        tracing::info!(address = %listener.local_addr()?, "ingest listening");
        let clients = Tasks::new(shutdown.clone());
        smtp.serve(&config, keys, agent, Arc::clone(&memory), &clients)?;
        let budget = memory.connection_budget();
        connections::serve(listener, tls.transpose()?, routes, budget, &clients).await;
        if clients.finish(drain_deadline).await.is_err() {
            tracing::warn!("calls still open at the deadline, ending them");
        }
        tasks.shutdown().request();
        if let Err(busy) = tasks.finish(drain_deadline).await {
            tracing::warn!(%busy, "ingest stopped at its deadline");
        }
        deps.history.catch_up(REDIS_FLUSH_TIMEOUT).await;
        Ok(())
    }
}

/// The running services that the listeners pass calls to.
struct Services {
    /// All gRPC services, behind admission, and their HTTP routes.
    routes: Router,
    /// Accepts messages for both protocols.
    agent: SubmissionAgent,
    keys: Arc<Keys>,
}

async fn start_services(
    config: Config,
    memory: &Arc<Memory>,
    deps: &Deps,
    erasures: &Erasures,
    tasks: &Tasks,
) -> anyhow::Result<Services> {
    let clock = Arc::clone(&deps.clock);
    let domains = admin::start(deps.domains.clone(), &deps.queue, clock, tasks).await;
    let directory = domains.directory.clone();
    let keys = keys(&config, deps, directory.clone(), tasks);
    let state = Arc::new(Admission::new(
        &config,
        Arc::clone(&keys),
        Arc::clone(memory),
    ));
    let tenants = Tenants {
        directory: directory.clone(),
        keys: Arc::clone(&keys),
        clock: Arc::clone(&deps.clock),
    };
    let (reporter, health) = tonic_health::server::health_reporter();
    let readiness = readiness(deps, reporter, directory.clone(), tasks);
    let (list, clock) = (deps.suppressions.clone(), Arc::clone(&deps.clock));
    let suppressions = suppressions::start(
        list,
        &deps.queue,
        (directory.clone(), erasures.clone()),
        &deps.history,
        clock,
        memory,
        tasks,
    )
    .await?;
    let operations = operations(&config, deps, tenants.clone(), readiness.clone(), tasks).await?;
    let (sealer, dialable) = (deps.domains.sealer.clone(), deps.webhook_addresses.clone());
    let webhooks = webhooks::start(&deps.queue, tenants.clone(), sealer, dialable, tasks).await;
    let remover = Remover {
        webhooks: webhooks.clone(),
        tenants: tenants.clone(),
        orders: operations.orders.clone(),
        suppressions: Arc::clone(&suppressions.writer),
    };
    let largest_call = Memory::largest_call(config.memory);
    let agent = agent(config, memory, deps, readiness, directory.clone(), tasks).await?;
    let bouncer = bouncer(deps, directory.clone(), agent.clone())?;
    tasks.spawn("send bounce mail", bouncer.run(tasks.shutdown().clone()));
    let (queue, clock, metrics) = (&deps.queue, &deps.clock, &deps.metrics);
    let warm_ups = WarmUpService::start(queue, directory.clone(), clock, metrics, tasks).await;
    let limits = Arc::new(LimitsService::new(queue.clone(), directory.clone())?);
    let services = records::services(deps, &tenants, erasures, &suppressions.writer, memory)
        .add_service(health)
        .add_service(reflection().build_v1().context("describe the API")?)
        .add_service(reflection().build_v1alpha().context("describe the API")?)
        .add_service(submission(agent.clone(), largest_call, tasks))
        .add_service(sources(deps, directory.clone(), warm_ups.clone(), &limits))
        .add_service(WarmUpsServer::new(warm_ups))
        .add_service(LimitsServer::from_arc(limits))
        .add_service(messages(memory, deps, directory, erasures, tasks).await?)
        .add_service(AdminServer::new(AdminService {
            domains,
            tenants,
            remover,
        }))
        .add_service(OperationsServer::new(operations))
        .add_service(WebhooksServer::new(webhooks))
        .add_service(SuppressionsServer::new(suppressions));
    let trail = Trail::start(queue, Arc::clone(&keys), Arc::clone(clock), tasks);
    let services = audit::guard(services.prepare().into_axum_router(), state, &trail);
    Ok(Services {
        routes: crate::http::beside(services),
        agent,
        keys,
    })
}

/// Whether ingest accepts mail, and the tasks that watch the queue.
fn readiness(
    deps: &Deps,
    reporter: HealthReporter,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> Readiness {
    let readiness = Readiness::ready();
    let (metrics, history) = (deps.metrics.clone(), deps.history.clone());
    let measuring = measure_capacity(metrics, deps.queue.clone(), history, directory);
    let until = tasks.shutdown().token();
    tasks.spawn(
        "measure capacity",
        until.run_until_cancelled_owned(measuring),
    );
    let watch = readiness::watch(
        deps.queue.clone(),
        readiness.clone(),
        Reporter {
            callers: reporter,
            operators: deps.health.clone(),
            storage_usage: deps.metrics.gauge(&QUEUE_USAGE),
        },
        tasks.shutdown().clone(),
    );
    tasks.spawn("watch readiness", watch);
    let republish_overdue = readiness::republish_overdue(
        deps.queue.publisher(),
        readiness.clone(),
        tasks.shutdown().clone(),
    );
    tasks.spawn("republish overdue schedules", republish_overdue);
    readiness
}

/// The API keys, and the task that writes when they were used.
fn keys(
    config: &Config,
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> Arc<Keys> {
    let (history, clock) = (deps.history.clone(), Arc::clone(&deps.clock));
    let keys = Arc::new(Keys::new(config, directory, history, clock));
    let flush_uses = Arc::clone(&keys).flush_uses(tasks.shutdown().clone());
    tasks.spawn("keep uses of API keys", flush_uses);
    keys
}

/// The quota meter, and the task that counts ingest processes.
fn quotas(deps: &Deps, directory: Directory<DirectoryRecord>, tasks: &Tasks) -> QuotaMeter {
    let (ingests, count_ingests) = deps.queue.ingests();
    let until = tasks.shutdown().token();
    tasks.spawn(
        "count ingest services",
        until.run_until_cancelled_owned(count_ingests),
    );
    QuotaMeter::new(
        directory,
        deps.history.clone(),
        ingests,
        Arc::clone(&deps.clock),
    )
}

/// gRPC reflection, for clients that have no `.proto` files.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(api::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Builds the service `Operations`, after all orders are loaded.
async fn operations(
    config: &Config,
    deps: &Deps,
    tenants: Tenants,
    readiness: Readiness,
    tasks: &Tasks,
) -> anyhow::Result<OperationsService> {
    let (known, follow) = deps.queue.orders(api::read_order);
    let until = tasks.shutdown().token();
    tasks.spawn("follow orders", until.run_until_cancelled_owned(follow));
    tokio::select! {
        () = known.loaded() => {}
        () = tasks.shutdown().requested() => {}
    }
    let classifier = Classifier::builtin().context("read the built-in classification rules")?;
    let orders = Orders {
        known,
        publisher: deps.queue.publisher(),
        clock: Arc::clone(&deps.clock),
        longest_stay: config.longest_stay(),
        tasks: tasks.clone(),
    };
    let (snapshots, taking) = Snapshots::follow(&deps.queue, &orders, &deps.metrics);
    let until = tasks.shutdown().token();
    tasks.spawn(
        "count waiting mail",
        until.run_until_cancelled_owned(taking),
    );
    Ok(OperationsService {
        snapshots,
        readiness,
        orders,
        jobs: Jobs {
            queue: deps.queue.clone(),
            publisher: deps.queue.publisher(),
            history: deps.history.clone(),
            clock: Arc::clone(&deps.clock),
            classifier,
            tenants,
        },
    })
}

fn sources(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    warm_ups: WarmUpService,
    limits: &Arc<LimitsService>,
) -> SourcesServer<SourcesService> {
    let publishing = deps.domains.publishing.as_ref();
    let checker = Checker {
        queue: deps.queue.clone(),
        dns: Arc::clone(&deps.domains.dns),
        spf_include: publishing.map(|names| names.spf_include.clone()),
    };
    SourcesServer::new(SourcesService {
        checker,
        warm_ups,
        limits: Arc::clone(limits),
        directory,
        sealer: deps.domains.sealer.clone(),
        clock: Arc::clone(&deps.clock),
    })
}

/// Builds the sender of bounce mail.
fn bouncer(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    agent: SubmissionAgent,
) -> anyhow::Result<Bouncer> {
    Ok(Bouncer {
        failures: deps.queue.failures(),
        history: deps.history.clone(),
        directory,
        classifier: Classifier::builtin().context("read the built-in classification rules")?,
        agent,
    })
}

async fn messages(
    memory: &Arc<Memory>,
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    erasures: &Erasures,
    tasks: &Tasks,
) -> anyhow::Result<MessagesServer<MessagesService>> {
    let canceller = deps.queue.canceller().await;
    let service = MessagesServer::new(MessagesService {
        history: deps.history.clone(),
        log: deps.log.clone(),
        directory,
        reader: deps.queue.event_reader(),
        erasures: erasures.clone(),
        canceller: canceller.context("open the cancellations")?,
        memory: Arc::clone(memory),
        clock: Arc::clone(&deps.clock),
        shutdown: tasks.shutdown().clone(),
    });
    Ok(service
        .send_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Zstd))
}

fn submission(
    agent: SubmissionAgent,
    largest_call: usize,
    tasks: &Tasks,
) -> SubmissionServer<SubmissionService> {
    let service = SubmissionService {
        agent,
        shutdown: tasks.shutdown().clone(),
    };
    SubmissionServer::new(service)
        .max_decoding_message_size(largest_call)
        .send_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Zstd)
}

/// Builds the submission agent, and starts its tasks.
async fn agent(
    config: Config,
    memory: &Arc<Memory>,
    deps: &Deps,
    readiness: Readiness,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> anyhow::Result<SubmissionAgent> {
    let alignment = Alignment::new(directory.clone(), &config);
    let quotas = quotas(deps, directory.clone(), tasks);
    let (events, record_events) = deps.queue.event_recorder(api::encode_batch);
    tasks.spawn("record events", record_events);
    let (backlogs, ask_backlogs) = deps.queue.backlogs();
    let until = tasks.shutdown().clone();
    tasks.spawn("follow the queue", async move {
        tokio::select! {
            () = ask_backlogs => {}
            () = until.requested() => {}
        }
    });
    let blobs = deps.queue.blobs().await;
    let blobs = blobs.context("open the stores of bodies")?;
    let sweep = large_bodies::sweep(blobs.large().clone(), Arc::clone(&deps.clock));
    let until = tasks.shutdown().token();
    tasks.spawn("sweep large bodies", until.run_until_cancelled_owned(sweep));
    let contents = match deps.log {
        Some(_) => Some(deps.queue.open_contents().await?),
        None => None,
    };
    let keep = |stream| ContentKeeper::start(stream, directory.clone(), &deps.metrics, tasks);
    let contents = contents.map(keep);
    let acceptor = Acceptor {
        config: Arc::new(config),
        memory: Arc::clone(memory),
        lanes: LaneChooser::new(deps.queue.lanes().clone(), backlogs),
        publisher: deps.queue.publisher(),
        blobs,
        copy_memory: CopyMemory::new(memory.copy_budget(), deps.queue.lanes()),
        events,
        failures: deps.queue.failures(),
        contents,
        events_are_stuck: AtomicBool::new(false),
        history: deps.history.clone(),
        clock: Arc::clone(&deps.clock),
        readiness,
        alignment,
        quotas,
        suppressions: deps.suppressions.known.clone(),
        traces: deps.traces.clone(),
        directory,
    };
    Ok(SubmissionAgent {
        acceptor: Arc::new(acceptor),
        tally: Arc::new(Tally::new(&deps.metrics)),
        traces: deps.traces.clone(),
        traceparent: None,
        key: None,
        tasks: tasks.clone(),
    })
}
