//! Builds the parts of the service that accept mail, and starts their tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use access::memory::Memory;
use anyhow::Context as _;
use api::v1::submission_server::SubmissionServer;
use classify::Classifier;
use model::DirectoryRecord;
use records::{Directory, Erasures};
use runtime::Tasks;
use tonic::codec::CompressionEncoding;
use tonic_health::server::HealthReporter;

use super::Deps;
use crate::accept::agent::SubmissionAgent;
use crate::accept::alignment::Alignment;
use crate::accept::kept_content::ContentKeeper;
use crate::accept::links::Links;
use crate::accept::quotas::QuotaMeter;
use crate::accept::readiness::{Readiness, Reporter};
use crate::accept::store::copy_memory::CopyMemory;
use crate::accept::unsubscribe::MissingLinks;
use crate::accept::{Acceptor, readiness};
use crate::bounce_mail::BounceMailer;
use crate::config::Config;
use crate::grpc::submission::SubmissionService;
use crate::metrics::{IngestMetrics, QUEUE_USAGE, measure_capacity};
use crate::problems::setup;
use crate::problems::submissions::Submissions;

/// Builds the submission agent, and starts its tasks.
pub(super) async fn agent(
    config: Config,
    memory: &Arc<Memory>,
    deps: &Deps,
    readiness: Readiness,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> anyhow::Result<SubmissionAgent> {
    let alignment = Alignment::new(directory.clone(), &config);
    let quotas = quotas(deps, directory.clone(), tasks);
    let events = records::event_recorder(&deps.queue, tasks);
    let bodies = deps.queue.bodies().await.context("open the store of bodies")?;
    let large = readiness.large_tenants.clone();
    let configured = config.api_keys.values().cloned().collect();
    let counting =
        large.count_periodically(deps.queue.clone(), bodies.clone(), directory.clone(), configured);
    tasks.spawn_until_shutdown("count the storage of tenants", counting);
    let contents = if deps.log.is_some() { Some(deps.queue.open_contents().await?) } else { None };
    let keep = |stream| ContentKeeper::start(stream, directory.clone(), &deps.metrics, tasks);
    let contents = contents.map(keep);
    let submissions = submissions(deps, directory.clone(), tasks).await;
    let acceptor = Acceptor {
        config: Arc::new(config),
        memory: Arc::clone(memory),
        publisher: deps.queue.publisher(),
        bodies,
        copy_memory: CopyMemory::new(memory.copy_budget(), deps.queue.lanes()),
        events,
        failures: deps.queue.failures(),
        contents,
        events_are_stuck: AtomicBool::new(false),
        history: deps.history.clone(),
        log: deps.log.clone(),
        clock: Arc::clone(&deps.clock),
        readiness,
        alignment,
        quotas,
        suppressions: deps.suppressions.clone(),
        traces: deps.traces.clone(),
        links: deps.links.clone().map(|(url, keys)| Links::new(url, keys, &deps.metrics)),
        missing_links: MissingLinks::new(
            deps.unsubscribe_url.is_some(),
            deps.records.problems(),
            Arc::clone(&deps.clock),
        ),
        directory,
    };
    Ok(SubmissionAgent {
        acceptor: Arc::new(acceptor),
        metrics: Arc::new(IngestMetrics::new(&deps.metrics)),
        submissions,
        traces: deps.traces.clone(),
        call: None,
        key: None,
        tasks: tasks.clone(),
    })
}

/// Reports refused submissions, and ends the setup with the first accepted one.
async fn submissions(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> Arc<Submissions> {
    let submissions = Arc::new(Submissions::new(Arc::clone(&deps.clock)));
    let problems = deps.records.problems();
    let observed = Arc::clone(&submissions);
    problems.observe(move || observed.problems());
    let stored = deps.records.follow().await;
    let setup = setup::run(stored, directory, Arc::clone(&submissions), problems.clone());
    tasks.spawn("finish the setup", tasks.shutdown().token().run_until_cancelled_owned(setup));
    submissions
}

pub(super) fn submission(
    agent: SubmissionAgent,
    erasures: Erasures,
    largest_call: usize,
    tasks: &Tasks,
) -> SubmissionServer<SubmissionService> {
    let service = SubmissionService { agent, erasures, shutdown: tasks.shutdown().clone() };
    SubmissionServer::new(service)
        .max_decoding_message_size(largest_call)
        .send_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Zstd)
}

/// Builds the sender of bounce mail.
pub(super) async fn bouncer(
    deps: &Deps,
    directory: Directory<DirectoryRecord>,
    agent: SubmissionAgent,
) -> BounceMailer {
    BounceMailer {
        failures: deps.queue.failures(),
        history: deps.history.clone(),
        directory,
        webhooks: deps.records.follow().await,
        classifier: Classifier::builtin(),
        agent,
    }
}

/// Whether ingest accepts mail, and the tasks that watch the queue.
pub(super) fn readiness(
    deps: &Deps,
    reporter: HealthReporter,
    directory: Directory<DirectoryRecord>,
    tasks: &Tasks,
) -> Readiness {
    let readiness = Readiness::ready();
    let metrics = deps.metrics.clone();
    let history = deps.history.clone();
    let problems = deps.records.problems();
    let measuring =
        measure_capacity(metrics, deps.queue.clone(), history, directory, problems.clone());
    tasks.spawn_until_shutdown("measure capacity", measuring);
    let watch = readiness::watch(
        deps.queue.clone(),
        readiness.clone(),
        Reporter {
            callers: reporter,
            operators: deps.health.clone(),
            storage_usage: deps.metrics.gauge(&QUEUE_USAGE),
            problems: problems.reporter(),
        },
        tasks.shutdown().clone(),
    );
    tasks.spawn_draining("watch readiness", watch);
    let search = readiness::replace_lost_tickets(deps.queue.publisher(), readiness.clone());
    tasks.spawn_until_shutdown("replace lost tickets", search);
    readiness
}

/// The quota meter, and the task that counts ingest processes.
fn quotas(deps: &Deps, directory: Directory<DirectoryRecord>, tasks: &Tasks) -> QuotaMeter {
    let (ingests, count_ingests) = deps.queue.ingests();
    tasks.spawn_until_shutdown("count ingest services", count_ingests);
    QuotaMeter::new(directory, deps.history.clone(), ingests, Arc::clone(&deps.clock))
}
