//! Starts and stops the tasks of the service.

mod background;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::Context as _;
use classify::Classifier;
use futures_util::future::BoxFuture;
use model::Clock;
use queue::{Members, Queue};
use redis_state::History;
use runtime::{Readiness, ServiceHealth, Shutdown, Tasks};
use signing::Sealer;
use suppression::Suppressions;
use telemetry::{Metrics, Traces};
use throttle::Throttle;
use tokens::Keys;

use self::background::{Background, QueueState};
use crate::config::Config;
use crate::connect::Connector;
use crate::connect::setup::connector;
use crate::inspect::runnable::Runnable;
use crate::inspect::{Inspection, limits, site_counts};
use crate::job::duplicates::Duplicates;
use crate::job::first_portion::FirstPortions;
use crate::job::mail_rules::MailRules;
use crate::job::poison::PoisonGuard;
use crate::job::proven::ProvenDomains;
use crate::job::screen::Screen;
use crate::job::send_locks::SendLocks;
use crate::judge::Judge;
use crate::limiter::Limiter;
use crate::message::bodies::Bodies;
use crate::message::body_cache::BodyCache;
use crate::message::recipient_copy::Personalizer;
use crate::message::signatures::Signatures;
use crate::metrics::{self, DeliveryMetrics};
use crate::policy::Policies;
use crate::problems;
use crate::pull::intake::Intake;
use crate::pull::owned_lanes::OwnedLanes;
use crate::session::cpu::Cpu;
use crate::session::host_health::HostHealthTable;
use crate::session::hosted_refusals::HostedRefusals;
use crate::session::outgoing::Hook;
use crate::session::refusal_warnings::RefusalWarnings;
use crate::session::sender::Sender;
use crate::settle::failures::FailureRecorder;
use crate::settle::problem_detector::ProblemDetector;
use crate::settle::{QUEUE_FLUSH_TIMEOUT, REDIS_FLUSH_TIMEOUT, Settler};
use crate::sites::Sites;
use crate::sources::Sources;
use crate::window::Window;

/// The dependencies of delivery.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The records that the process follows.
    pub records: records::Records,
    /// Completion records, send locks and poison-message guards.
    pub history: History,
    /// Limits that apply to all workers together.
    pub throttle: Throttle,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// The suppression list, which is kept up to date.
    pub suppressions: Suppressions,
    /// Decrypts the DKIM keys of sending domains.
    pub sealer: Option<Arc<Sealer>>,
    /// The keys for return paths. None: the feedback service is not configured.
    pub return_path_keys: Option<Keys>,
    /// The keys for tracked links that have a recipient's values. None: tracking is not configured.
    pub link_keys: Option<tracking::LinkKeys>,
    /// The URL of the unsubscribe page for bulk mail, which the feedback service serves.
    pub unsubscribe_url: Option<String>,
    /// Your own code that runs for each job before it is sent.
    pub hook: Option<Arc<dyn Hook>>,
    /// Reports whether the worker can send.
    pub health: ServiceHealth,
    /// The worker's metrics.
    pub metrics: Metrics,
    /// Continues the traces of its jobs.
    pub traces: Traces,
}

/// A worker that has everything it needs and is not yet running.
pub struct Delivery {
    config: Config,
    deps: Deps,
    connector: Connector,
}

impl Delivery {
    /// Prepares a worker: resolver, TLS, names. `host_name` is the machine's name, and the default
    /// for EHLO.
    pub fn prepare(config: Config, deps: Deps, host_name: &str) -> anyhow::Result<Self> {
        let connector = connector(&config, &deps.clock, host_name)?;
        Ok(Self { config, deps, connector })
    }

    /// Sends mail until `shutdown`. Then finishes the jobs in progress, or returns them.
    pub fn run(self, shutdown: Shutdown) -> BoxFuture<'static, anyhow::Result<()>> {
        // Boxed, so that the body is compiled in this package (ADR 89).
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let Self { config, deps, connector } = self;
        let queue = deps.queue.clone();
        let history = deps.history.clone();
        let health = deps.health.clone();
        let measured = deps.metrics.clone();
        let list = deps.records.problems().clone();
        let dns = routing::Records::new(config.dns_servers.clone()).context("prepare DNS")?;
        let tasks = Tasks::new(shutdown.child());
        let (background, queue_state) =
            Background::start(&queue, &deps.records, tasks.shutdown()).await;
        let leases = &background.leases;
        let members = &background.members;
        leases.record_start(members.queue_started_by().await);

        let intake = assemble(&config, deps, connector, queue_state, &tasks).await?;
        let sites = intake.sites.clone();
        let in_progress = intake.duplicates.clone();
        let bodies = intake.settler.bodies.clone();
        tasks.spawn_draining("postpone", maintain_sites(Arc::clone(&intake), tasks.clone()));
        serve_inspection(&queue, &intake, members, &measured, &tasks);
        tasks.spawn_until_shutdown(
            "report problems",
            problems::report(Arc::clone(&intake), dns, list),
        );
        let lanes = OwnedLanes::new(&queue, leases.clone(), intake, &tasks);
        tasks.spawn_vital("pull owned lanes", lanes.run(Arc::clone(members)));
        observe(&queue, sites.clone(), health, measured, &tasks);
        tracing::info!(worker = members.own_id(), window = config.window, "delivery working");

        // Resolves on `shutdown`, and also when a vital task fails.
        tasks.shutdown().requested().await;
        tracing::info!(in_progress = in_progress.count(), "delivery draining");
        drain(sites, &tasks, config.drain_deadline).await;
        // Bodies whose ends are not recorded stay until they expire.
        let recording = tokio::time::timeout(QUEUE_FLUSH_TIMEOUT, bodies.flush_ended_jobs());
        let _ = tokio::join!(recording, background.finish());
        history.catch_up(REDIS_FLUSH_TIMEOUT).await;
        let failure = tasks.failure().or(background.tasks.failure());
        failure.map_or(Ok(()), Err)
    }
}

/// Serves ingest's requests about this worker's jobs, until shutdown.
fn serve_inspection(
    queue: &Queue,
    intake: &Intake,
    members: &Arc<Members>,
    metrics: &Metrics,
    tasks: &Tasks,
) {
    let runnable = Runnable::observed_by(metrics, members);
    let inspection = Inspection::of(intake, runnable);
    let queue = queue.clone();
    tasks.spawn_until_shutdown("serve inspection", inspection.answer(queue, Arc::clone(members)));
}

/// Returns the waiting jobs to the queue, and finishes the others within `deadline`. Consumes
/// `sites`, because the event recorder ends only after all its users are dropped.
async fn drain(sites: Sites, tasks: &Tasks, deadline: Duration) {
    sites.requeue_waiting();
    let limiter = Arc::clone(sites.limiter());
    drop(sites);
    if let Err(busy) = tasks.finish(deadline).await {
        tracing::warn!(%busy, "delivery stopped at its deadline");
    }
    limiter.flush().await;
}

/// Reports site metrics and readiness until shutdown.
fn observe(queue: &Queue, sites: Sites, health: ServiceHealth, metrics: Metrics, tasks: &Tasks) {
    let queue = queue.clone();
    let check = move || {
        let problem = "no nats-server is connected, so no jobs come in";
        Readiness::ready_if(queue.is_connected(), problem)
    };
    let until = tasks.shutdown().clone();
    tasks.spawn_draining("measure sites", site_counts::follow(metrics, sites, until));
    let until = tasks.shutdown().clone();
    tasks.spawn_draining("report readiness", health.follow(check, until));
}

/// Builds the pipeline, from its last step to its first.
async fn assemble(
    config: &Config,
    deps: Deps,
    connector: Connector,
    queue_state: QueueState,
    tasks: &Tasks,
) -> anyhow::Result<Arc<Intake>> {
    let sources = sources(&deps, &queue_state, connector.clone(), tasks);
    let limiter = limiter(config, &deps, &queue_state, tasks)?;
    let policies = policies(config, &deps, &queue_state, &connector, tasks)?;
    let screen = screen(&deps, &queue_state);
    let Deps {
        queue,
        history,
        throttle,
        clock,
        sealer,
        return_path_keys,
        link_keys,
        unsubscribe_url,
        hook,
        metrics,
        traces,
        ..
    } = deps;
    let bodies = shared_bodies(&queue, tasks).await?;
    let judge =
        Arc::new(Judge { classifier: Classifier::builtin(), backoff: config.backoff.clone() });
    let duplicates = Duplicates::default();
    let settler = Arc::new(Settler {
        publisher: queue.publisher(),
        bodies: bodies.clone(),
        events: queue_state.events,
        failures: FailureRecorder::new(&queue, &bodies, &connector.options.hello),
        history: history.clone(),
        clock: Arc::clone(&clock),
        ack_wait: queue.ack_wait(),
        proven_domains: ProvenDomains::default(),
        metrics: DeliveryMetrics::new(&metrics, config.named_providers()),
        traces,
        traffic: Arc::default(),
        detector: Arc::new(ProblemDetector::default()),
        shutdown: tasks.shutdown().clone(),
    });
    let directory = queue_state.directory;
    let token_keys = return_path_keys.clone();
    let signatures = Signatures::new(directory.clone(), sealer, tasks.clone());
    signatures.check_secret();
    metrics::observe(&metrics, &throttle, &duplicates);
    let sender = Arc::new(Sender {
        hosts: connector.hosts,
        host_health: HostHealthTable::default(),
        hosted_refusals: HostedRefusals::default(),
        waits: connector.waits,
        throttle,
        limiter,
        screen: screen.clone(),
        body_cache: BodyCache::new(bodies),
        bodies: Bodies::new(config.window_bytes.0),
        personalizer: Personalizer { token_keys, link_keys, directory },
        cpu: Cpu::new(tasks.clone()),
        hook,
        send_locks: SendLocks::new(history.clone(), queue.ack_wait()),
        poison: PoisonGuard::new(history.clone()),
        signatures,
        return_path_keys,
        unsubscribe_url,
        judge: Arc::clone(&judge),
        refusal_warnings: RefusalWarnings::default(),
        settler: Arc::clone(&settler),
        clock: Arc::clone(&clock),
        idle: config.timeouts.idle,
        tasks: tasks.clone(),
    });
    Ok(Arc::new(Intake {
        routing: connector.routing,
        policies,
        sources,
        history,
        publisher: queue.publisher(),
        settler,
        judge,
        window: Window::new(config.window, config.window_bytes.0),
        sites: Sites::new(config, sender, tasks.clone()),
        duplicates,
        screen,
        first_portions: FirstPortions::new(queue_state.guard, queue_state.workers),
        clock,
        connections: queue.connections(),
        redis_is_down: AtomicBool::default(),
    }))
}

/// Opens the store of shared bodies, and removes those that no job needs.
async fn shared_bodies(queue: &queue::Queue, tasks: &Tasks) -> anyhow::Result<queue::SharedBodies> {
    let bodies = queue.bodies().await.context("open the store of bodies")?;
    tasks.spawn_until_shutdown(
        "record the ends of jobs with shared bodies",
        bodies.clone().run_ended_jobs_writer(),
    );
    tasks.spawn_until_shutdown("remove expired bodies", bodies.clone().keep_removing_expired());
    Ok(bodies)
}

/// Follows the sources and pools, and watches whether they work.
fn sources(
    deps: &Deps,
    queue_state: &QueueState,
    configured: Connector,
    tasks: &Tasks,
) -> Arc<Sources> {
    let directory = queue_state.directory.clone();
    let clock = Arc::clone(&deps.clock);
    let sources = Arc::new(Sources::new(directory, configured, deps.sealer.clone(), clock));
    metrics::observe_sources(&deps.metrics, &sources);
    tasks.spawn_until_shutdown("watch sources", Arc::clone(&sources).watch());
    tasks.spawn_until_shutdown(
        "try sources",
        Arc::clone(&sources).serve_source_checks(deps.queue.clone()),
    );
    sources
}

fn screen(deps: &Deps, queue_state: &QueueState) -> Screen {
    Screen {
        cancellations: queue_state.cancellations.clone(),
        erasures: queue_state.erasures.clone(),
        suppressions: deps.suppressions.clone(),
        rules: MailRules::new(queue_state.rules.clone(), Arc::clone(&deps.clock)),
        clock: Arc::clone(&deps.clock),
    }
}

/// Probes DNSSEC, and keeps the MTA-STS policies fresh.
fn policies(
    config: &Config,
    deps: &Deps,
    queue_state: &QueueState,
    connector: &Connector,
    tasks: &Tasks,
) -> anyhow::Result<Policies> {
    let records = (queue_state.tls_exemptions.clone(), queue_state.tls_policies.clone());
    Policies::start(config, connector, records, (&deps.metrics, &deps.clock), tasks)
}

/// Follows the configured limits, and saves snapshots of the learned ones.
fn limiter(
    config: &Config,
    deps: &Deps,
    queue_state: &QueueState,
    tasks: &Tasks,
) -> anyhow::Result<Arc<Limiter>> {
    let directory = queue_state.directory.clone();
    let saved = queue_state.paths.clone();
    let throttle = deps.throttle.clone();
    let clock = Arc::clone(&deps.clock);
    let warm_ups = queue_state.warm_ups.clone();
    let limiter = Arc::new(Limiter::new(config, directory, saved, warm_ups, throttle, clock)?);
    limits::observe(&deps.metrics, &limiter);
    tasks.spawn_until_shutdown("store learned limits", Arc::clone(&limiter).keep());
    Ok(limiter)
}

/// Runs the periodic work of the sites every second, until shutdown.
async fn maintain_sites(intake: Arc<Intake>, tasks: Tasks) {
    let sites = &intake.sites;
    let shutdown = tasks.shutdown();
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    while !shutdown.is_requested() {
        tokio::select! {
            () = shutdown.requested() => return,
            () = sites.limiter().tenant_scopes.limit_found.notified() => sites.hold_limited_mail(),
            _ = interval.tick() => {
                sites.apply_limits();
                sites.apply_rules();
                let pools = intake.sources.pools();
                for active in sites.take_misplaced(&pools) {
                    let intake = Arc::clone(&intake);
                    tasks.spawn("place again", async move { intake.dispatch(active, None).await });
                }
                sites.remove_unused();
                sites.open_sessions();
                sites.shed();
                intake.window.measure();
            }
        }
    }
}
