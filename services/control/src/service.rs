//! Builds the gRPC services, and starts their tasks.

mod kept;

use std::sync::Arc;
use std::time::Duration;

use access::Access;
use access::memory::Memory;
use anyhow::Context as _;
use api::v1::admin_server::AdminServer;
use api::v1::blocklists_server::BlocklistsServer;
use api::v1::dmarc_reports_server::DmarcReportsServer;
use api::v1::limits_server::LimitsServer;
use api::v1::messages_server::MessagesServer;
use api::v1::operations_server::OperationsServer;
use api::v1::problems_server::ProblemsServer;
use api::v1::reputation_server::ReputationServer;
use api::v1::sources_server::SourcesServer;
use api::v1::suppressions_server::SuppressionsServer;
use api::v1::tls_server::TlsServer;
use api::v1::tracking_server::TrackingServer;
use api::v1::warm_ups_server::WarmUpsServer;
use api::v1::webhooks_server::WebhooksServer;
use classify::Classifier;
use futures_util::future::BoxFuture;
use message_log::MessageLog;
use model::{Clock, DirectoryRecord};
use queue::Queue;
use records::{Directory, Feed, Leader};
use redis_state::History;
use runtime::Tasks;
use telemetry::Metrics;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;

use crate::admin::AdminService;
use crate::domains::DomainDeps;
use crate::follow::{guard, timelines};
use crate::limits::LimitsService;
use crate::messages::MessagesService;
use crate::messages::logged::LoggedMail;
use crate::operations::{Jobs, MailRules, OperationsService, Snapshots};
use crate::people::{self, LoginSettings};
use crate::privacy::follow_erasures;
use crate::problems::notices::{self, NoticeDeps, NoticeSettings, Notifier};
use crate::problems::overdue::OverdueMarker;
use crate::problems::replicas;
use crate::problems::{Checks, ProblemsService};
use crate::reputation::blocklists::BlocklistService;
use crate::reputation::dmarc::DmarcService;
use crate::reputation::{GuardRecords, ReputationService};
use crate::sources::warm_up::WarmUpService;
use crate::sources::{Checker, SourcesService};
use crate::suppressions::SuppressionDeps;
use crate::tenants::settings::Features;
use crate::tenants::tracking::TrackingService;
use crate::tenants::{TenantRemover, Tenants};
use crate::tls::TlsService;
use crate::{domains, suppressions, webhooks};

/// The dependencies of control.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The replicated records that this process watches.
    pub records: records::Records,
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
    /// The IP addresses that webhook URLs may point to.
    pub webhook_addresses: routing::Dialable,
    /// Whether bulk mail gets a link for one-click unsubscribe.
    pub has_unsubscribe_page: bool,
    /// The operator's notification channels.
    pub notices: NoticeSettings,
    /// The settings for user login.
    pub login: LoginSettings,
    /// How long the session of a person lasts.
    pub session_lifetime: Duration,
    /// The maximum time that a message can spend in the queue.
    pub max_queue_time: Duration,
    /// The registry for its metrics.
    pub metrics: Metrics,
}

/// Loads the records, starts the background work in `tasks`, and returns the services.
///
/// The services trust the caller that ingest's admission has put into each request. So serve them only behind it.
pub fn start<'a>(
    deps: Deps,
    access: &'a Access,
    tasks: &'a Tasks,
) -> BoxFuture<'a, anyhow::Result<Routes>> {
    // Boxed, so that the body is compiled in this package (ADR 89).
    Box::pin(start_services(deps, access, tasks))
}

async fn start_services(mut deps: Deps, access: &Access, tasks: &Tasks) -> anyhow::Result<Routes> {
    let erasures;
    (erasures, deps.history) = follow_erasures(&deps.records, deps.history.clone()).await;
    let Deps { queue, records, history, clock, metrics, .. } = &deps;
    let Access { directory, keys, memory, .. } = access;
    let feed = Feed::new(queue, erasures.clone(), directory.clone());
    let leader = Leader::start(records, "control", clock, tasks).await;
    watch_for_losses(&deps, &leader, tasks);
    let domains = domains::start(
        deps.domains.clone(),
        queue,
        directory.clone(),
        leader.clone(),
        Arc::clone(clock),
        tasks,
    );
    let tenants =
        Tenants { directory: directory.clone(), keys: Arc::clone(keys), clock: Arc::clone(clock) };
    let logged = LoggedMail {
        log: deps.log.clone(),
        history: history.clone(),
        directory: directory.clone(),
        erasures: erasures.clone(),
    };
    let list = deps.suppressions.clone();
    suppressions::watch(&list.known, records, metrics);
    let suppressions =
        suppressions::start(list, queue, feed.clone(), &logged, Arc::clone(clock), memory, tasks)
            .await?;
    let operations = operations(&deps, tenants.clone(), logged.clone(), tasks).await;
    let sealer = deps.domains.sealer.clone();
    let dialable = deps.webhook_addresses.clone();
    let webhooks = webhooks::start(queue, records, tenants.clone(), sealer, dialable).await;
    let remover = TenantRemover {
        webhooks: webhooks.clone(),
        tenants: tenants.clone(),
        rules: operations.rules.clone(),
        guard: operations.jobs.guard.clone(),
        suppressions: Arc::clone(&suppressions.writer),
        opt_outs: queue.opt_outs(),
    };
    let until = tasks.shutdown().clone();
    tasks.spawn_draining("project timelines", timelines::run(feed.clone(), history.clone(), until));
    guard::start(records, directory, leader.clone(), deps.log.clone(), clock, tasks).await;
    let notifier =
        notices::start(notice_deps(&deps, access, &webhooks), records, &leader, tasks).await;
    let warm_ups = records.follow().await;
    let warm_ups =
        WarmUpService::start(queue, warm_ups, directory.clone(), leader, clock, metrics, tasks);
    let blocklists = BlocklistService::new(records.follow().await, clock);
    let features =
        Features { has_log: deps.log.is_some(), can_track: domains.tracking_url.is_some() };
    let dmarc = DmarcService { domains: Arc::clone(&domains), store: queue.dmarc() };
    let limits = Arc::new(LimitsService::new(queue.clone(), directory.clone())?);
    let services = kept::services(&deps, &tenants, &erasures, &suppressions.writer, memory).await;
    let (users, login) =
        people::start(&deps.login, deps.session_lifetime, &tenants, access, history, tasks)?;
    Ok(services
        .add_service(users)
        .add_service(login)
        .add_service(sources(&deps, directory.clone(), warm_ups.clone(), &limits))
        .add_service(WarmUpsServer::new(warm_ups))
        .add_service(problems(&deps, &operations, blocklists.clone(), notifier, tasks).await)
        .add_service(BlocklistsServer::new(blocklists.clone()))
        .add_service(DmarcReportsServer::new(dmarc.clone()))
        .add_service(reputation(&deps, &operations, blocklists, dmarc))
        .add_service(LimitsServer::from_arc(limits))
        .add_service(TlsServer::new(TlsService::new(records.follow().await, clock)))
        .add_service(messages(memory, &deps, directory.clone(), feed, logged, tasks).await?)
        .add_service(TrackingServer::new(TrackingService {
            tenants: tenants.clone(),
            domains: Arc::clone(&domains),
            opt_outs: queue.opt_outs(),
        }))
        .add_service(AdminServer::new(AdminService { domains, tenants, remover, features }))
        .add_service(OperationsServer::new(operations))
        .add_service(WebhooksServer::new(webhooks))
        .add_service(SuppressionsServer::new(suppressions)))
}

/// Starts the checks that the queue has lost nothing.
fn watch_for_losses(deps: &Deps, leader: &Leader, tasks: &Tasks) {
    let problems = deps.records.problems();
    replicas::start(&deps.queue, problems, leader, tasks);
    if let Some(log) = &deps.log {
        let overdue = OverdueMarker {
            log: log.clone(),
            publisher: deps.queue.publisher(),
            problems: problems.clone(),
            leader: leader.clone(),
            clock: Arc::clone(&deps.clock),
        };
        tasks.spawn_until_shutdown("find overdue mail", overdue.run());
    }
}

/// Builds the service `Operations`, after all rules are loaded.
async fn operations(
    deps: &Deps,
    tenants: Tenants,
    logged: LoggedMail,
    tasks: &Tasks,
) -> OperationsService {
    let classifier = Classifier::builtin();
    let rules = MailRules {
        known: deps.records.follow().await,
        publisher: deps.queue.publisher(),
        clock: Arc::clone(&deps.clock),
        max_queue_time: deps.max_queue_time,
    };
    let problems = deps.records.problems();
    let (snapshots, taking) =
        Snapshots::follow(&deps.queue, &rules, &deps.metrics, problems.local_reporter());
    tasks.spawn_until_shutdown("count waiting mail", taking);
    OperationsService {
        snapshots,
        problems: problems.clone(),
        rules,
        jobs: Jobs {
            queue: deps.queue.clone(),
            publisher: deps.queue.publisher(),
            history: deps.history.clone(),
            logged,
            clock: Arc::clone(&deps.clock),
            classifier,
            tenants,
            guard: GuardRecords::new(deps.records.follow().await, &deps.metrics),
        },
    }
}

fn notice_deps(deps: &Deps, access: &Access, webhooks: &webhooks::Endpoints) -> NoticeDeps {
    NoticeDeps {
        settings: deps.notices.clone(),
        directory: access.directory.clone(),
        system_mail: access.system_mail.clone(),
        suppressions: deps.suppressions.known.clone(),
        history: deps.history.clone(),
        webhooks: webhooks.clone(),
        clock: Arc::clone(&deps.clock),
    }
}

/// Builds the service `Problems`, and starts the checks of shared state.
async fn problems(
    deps: &Deps,
    operations: &OperationsService,
    blocklists: BlocklistService,
    notifier: Arc<Notifier>,
    tasks: &Tasks,
) -> ProblemsServer<ProblemsService> {
    let problems = deps.records.problems();
    let checks = Checks {
        problems: problems.clone(),
        queue: deps.queue.clone(),
        tenants: operations.jobs.tenants.clone(),
        webhooks: deps.records.follow().await,
        runs: deps.records.follow().await,
        guard: operations.jobs.guard.clone(),
        blocklists,
        history: deps.history.clone(),
        log: deps.log.clone(),
        checker: checker(deps),
        publishing: deps.domains.publishing.clone(),
    };
    checks.start(tasks);
    ProblemsServer::new(ProblemsService::start(
        problems,
        notifier,
        &deps.queue,
        &deps.metrics,
        tasks,
    ))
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
        problems: deps.records.problems().clone(),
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
        rules: operations.rules.clone(),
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
    feed: Feed,
    logged: LoggedMail,
    tasks: &Tasks,
) -> anyhow::Result<MessagesServer<MessagesService>> {
    let canceller = deps.queue.canceller().await;
    let service = MessagesServer::new(MessagesService {
        history: deps.history.clone(),
        logged,
        directory,
        feed,
        canceller: canceller.context("open the cancellations")?,
        memory: Arc::clone(memory),
        clock: Arc::clone(&deps.clock),
        shutdown: tasks.shutdown().clone(),
    });
    Ok(service
        .send_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Zstd))
}
