//! Starts and stops the listener and the tasks of the service.

mod accepting;
mod records;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::v1::admin_server::AdminServer;
use api::v1::blocklists_server::BlocklistsServer;
use api::v1::dmarc_reports_server::DmarcReportsServer;
use api::v1::limits_server::LimitsServer;
use api::v1::messages_server::MessagesServer;
use api::v1::operations_server::OperationsServer;
use api::v1::reputation_server::ReputationServer;
use api::v1::sources_server::SourcesServer;
use api::v1::suppressions_server::SuppressionsServer;
use api::v1::tls_server::TlsServer;
use api::v1::tracking_server::TrackingServer;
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

use self::accepting::{agent, bouncer, readiness, submission};
use crate::accept::agent::SubmissionAgent;
use crate::accept::readiness::Readiness;
use crate::access::certificate::Certificate;
use crate::access::keys::Keys;
use crate::access::memory::Memory;
use crate::audit::{self, Trail};
use crate::config::Config;
use crate::control::admin::{AdminService, DomainDeps, Remover, Tenants};
use crate::control::blocklists::BlocklistService;
use crate::control::dmarc::DmarcService;
use crate::control::limits::LimitsService;
use crate::control::messages::{MessagesService, projection};
use crate::control::operations::{Jobs, OperationsService, Orders, Snapshots};
use crate::control::privacy::follow_erasures;
use crate::control::reputation::{GuardRecords, ReputationService};
use crate::control::sources::{Checker, SourcesService};
use crate::control::suppressions::{SuppressionDeps, SuppressionsService};
use crate::control::tls::TlsService;
use crate::control::tracking::TrackingService;
use crate::control::warm_up::WarmUpService;
use crate::control::{admin, suppressions, webhooks};
use crate::grpc::admission::Admission;
use crate::grpc::connections;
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
    /// The keys that sign tracked links, if the installation has an address for them.
    pub link_keys: Option<tracking::LinkKeys>,
    /// The suppression list.
    pub suppressions: SuppressionDeps,
    /// The addresses that the URL of a webhook may name.
    pub webhook_addresses: routing::Dialable,
    /// Whether bulk mail gets a link for one-click unsubscribe.
    pub has_unsubscribe_page: bool,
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
    let suppressions = suppressions(deps, directory.clone(), erasures, memory, tasks).await?;
    let operations = operations(&config, deps, tenants.clone(), readiness.clone(), tasks).await?;
    let (sealer, dialable) = (deps.domains.sealer.clone(), deps.webhook_addresses.clone());
    let webhooks = webhooks::start(&deps.queue, tenants.clone(), sealer, dialable, tasks).await;
    let remover = Remover {
        webhooks: webhooks.clone(),
        tenants: tenants.clone(),
        orders: operations.orders.clone(),
        guard: operations.jobs.guard.clone(),
        suppressions: Arc::clone(&suppressions.writer),
        opt_outs: deps.queue.opt_outs(),
    };
    let largest_call = Memory::largest_call(config.memory);
    let agent = agent(config, memory, deps, readiness, directory.clone(), tasks).await?;
    let bouncer = bouncer(deps, directory.clone(), webhooks.clone(), agent.clone())?;
    tasks.spawn("send bounce mail", bouncer.run(tasks.shutdown().clone()));
    let (queue, clock, metrics) = (&deps.queue, &deps.clock, &deps.metrics);
    let warm_ups = WarmUpService::start(queue, directory.clone(), clock, metrics, tasks).await;
    let blocklists = BlocklistService::start(queue, clock, tasks).await;
    let dmarc = DmarcService {
        domains: Arc::clone(&domains),
        store: queue.dmarc(),
    };
    let limits = Arc::new(LimitsService::new(queue.clone(), directory.clone())?);
    let writer = &suppressions.writer;
    let services = records::services(deps, &tenants, erasures, writer, memory, tasks).await;
    let services = services
        .add_service(health)
        .add_service(reflection().build_v1().context("describe the API")?)
        .add_service(reflection().build_v1alpha().context("describe the API")?)
        .add_service(submission(agent.clone(), largest_call, tasks))
        .add_service(sources(deps, directory.clone(), warm_ups.clone(), &limits))
        .add_service(WarmUpsServer::new(warm_ups))
        .add_service(BlocklistsServer::new(blocklists.clone()))
        .add_service(DmarcReportsServer::new(dmarc.clone()))
        .add_service(reputation(deps, &operations, blocklists, dmarc))
        .add_service(LimitsServer::from_arc(limits))
        .add_service(TlsServer::new(TlsService::new(&directory, clock)))
        .add_service(messages(memory, deps, directory, erasures, tasks).await?)
        .add_service(TrackingServer::new(TrackingService {
            tenants: tenants.clone(),
            domains: Arc::clone(&domains),
            opt_outs: deps.queue.opt_outs(),
        }))
        .add_service(AdminServer::new(AdminService {
            domains,
            tenants,
            remover,
        }))
        .add_service(OperationsServer::new(operations))
        .add_service(WebhooksServer::new(webhooks))
        .add_service(SuppressionsServer::new(suppressions));
    let trail = Trail::start(queue, Arc::clone(&keys), Arc::clone(clock), tasks);
    let services = audit::admit_and_record(services.prepare().into_axum_router(), state, &trail);
    Ok(Services {
        routes: crate::http::beside(services),
        agent,
        keys,
    })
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

/// Builds the service `Suppressions`, and starts its tasks.
async fn suppressions(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    erasures: &Erasures,
    memory: &Arc<Memory>,
    tasks: &Tasks,
) -> anyhow::Result<SuppressionsService> {
    let (list, clock) = (deps.suppressions.clone(), Arc::clone(&deps.clock));
    let (queue, records) = (&deps.queue, (directory, erasures.clone()));
    suppressions::start(list, queue, records, &deps.history, clock, memory, tasks).await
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
            guard: GuardRecords::follow(&deps.queue, &deps.metrics, tasks).await,
        },
    })
}

fn sources(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    warm_ups: WarmUpService,
    limits: &Arc<LimitsService>,
) -> SourcesServer<SourcesService> {
    SourcesServer::new(SourcesService {
        checker: checker(deps),
        warm_ups,
        limits: Arc::clone(limits),
        directory,
        sealer: deps.domains.sealer.clone(),
        clock: Arc::clone(&deps.clock),
    })
}

fn checker(deps: &Deps) -> Checker {
    let publishing = deps.domains.publishing.as_ref();
    Checker {
        queue: deps.queue.clone(),
        dns: Arc::clone(&deps.domains.dns),
        spf_include: publishing.map(|names| names.spf_include.clone()),
    }
}

fn reputation(
    deps: &Deps,
    operations: &OperationsService,
    blocklists: BlocklistService,
    dmarc: DmarcService,
) -> ReputationServer<ReputationService> {
    ReputationServer::new(ReputationService {
        guard: operations.jobs.guard.clone(),
        tenants: operations.jobs.tenants.clone(),
        orders: operations.orders.clone(),
        snapshots: operations.snapshots.clone(),
        domains: Arc::clone(&dmarc.domains),
        checker: checker(deps),
        blocklists,
        dmarc,
        has_unsubscribe_page: deps.has_unsubscribe_page,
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
