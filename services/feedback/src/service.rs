//! Starts and stops the listener and the tasks of the service.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use api::internal::BlocklistRecord;
use axum::Router;
use classify::Classifier;
use futures_util::future::BoxFuture;
use message_log::MessageLog;
use model::{ByteSize, Clock, Domain, RecipientKey};
use queue::Queue;
use records::{Directory, Feed, Leader};
use redis_state::History;
use routing::{Providers, Records};
use runtime::{Pages, Ports, Readiness, ServiceHealth, Shutdown, Tasks, serve_http};
use smtp::server::{Extension, Extensions, Limits, Settings};
use telemetry::{Metrics, Traces};
use tokens::Keys;
use tracking::LinkKeys;

use crate::addressees::InboundAddresses;
use crate::blocklists::{self, Checker, List};
use crate::config::{Config, SourceAddress};
use crate::dmarc::Collector;
use crate::inbox::Inbox;
use crate::judge::ReportEvaluator;
use crate::links::{self, ConnectedState, Recorder};
use crate::listener::Listener;
use crate::listener::connections::Connections;
use crate::listener::tls;
use crate::metrics::{FeedbackMetrics, dropped_connections};
use crate::reader::Reader;
use crate::reader::failures::FailureNotes;
use crate::reader::repeats::RepeatFilter;
use crate::reader::reporters::Reporters;
use crate::sources::Sources;
use crate::tenants::Tenants;
use crate::unsubscribe;

/// The maximum message size. A bounce may return the whole message in base64, and
/// `ingest.max_message_size` can be 1 GiB. Only the beginning is kept in memory.
const MAX_MESSAGE: ByteSize = ByteSize(1536 << 20);
/// The minimum average bytes of content per second.
const MIN_DATA_RATE: ByteSize = ByteSize(1 << 10);
/// The maximum recipients per message. A bounce has one.
const MAX_RECIPIENTS: usize = 10;
/// The maximum connections to the unsubscribe page and to tracked links.
pub(crate) const MAX_WEB_CONNECTIONS: usize = 200;

/// The dependencies of the feedback service.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The replicated records that this process watches.
    pub records: records::Records,
    /// The timelines and completion records of jobs.
    pub history: History,
    /// The message log, which keeps jobs for longer than Redis.
    pub log: Option<MessageLog>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// The keys that check return paths.
    pub keys: Keys,
    /// The keys that check tracked links, if `feedback.tracking_url` is set.
    pub link_keys: Option<LinkKeys>,
    /// The host that the MX records of return paths name.
    pub host: Domain,
    /// The source in `[delivery]`.
    pub own_source: SourceAddress,
    /// The resolvers of the workers. Empty: those of the system.
    pub dns_servers: Vec<SocketAddr>,
    /// Reports whether the service accepts mail.
    pub health: ServiceHealth,
    /// The metrics registry.
    pub metrics: Metrics,
    /// Traces of some messages.
    pub traces: Traces,
}

/// A feedback service that is bound to its address and not yet running.
pub struct Feedback {
    config: Config,
    deps: Deps,
    listener: runtime::Listener,
    /// The listener of the unsubscribe page and of tracked links.
    web: Option<runtime::Listener>,
    pages: Pages,
}

impl Feedback {
    /// Binds the listener.
    pub async fn bind(config: Config, deps: Deps, ports: &Ports) -> anyhow::Result<Self> {
        let listener = ports.listen("feedback.listen", config.listen).await?;
        let web = if config.unsubscribe_url.is_some() || config.tracking_url.is_some() {
            Some(bind_web(&config, ports).await?)
        } else {
            None
        };
        Ok(Self { config, deps, listener, web, pages: Pages::default() })
    }

    /// The unsubscribe page and tracked links, if there are any, for another port of this process. They respond once
    /// the service runs.
    pub fn pages(&self) -> Option<Pages> {
        self.web.as_ref().map(|_| self.pages.clone())
    }

    /// The address of the SMTP port.
    pub fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.listener.local_addr().context("read the listener's address")
    }

    /// Accepts reports until `shutdown`. Then finishes those in progress.
    pub fn run(self, shutdown: Shutdown) -> BoxFuture<'static, anyhow::Result<()>> {
        // Boxed, so that the body is compiled in this package (ADR 89).
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let address = self.local_addr()?;
        let Self { config, deps, listener, web, pages } = self;
        let tasks = Tasks::new(shutdown.child());
        let background = Tasks::new(tasks.shutdown().clone());
        // Load the sending domains first, or mail to their addresses would be refused permanently.
        let tenants = Arc::new(Tenants::new(deps.records.follow().await));
        let blocklists = deps.records.follow().await;
        if shutdown.is_requested() {
            return Ok(());
        }
        let addressees = Arc::new(addressees(&config, &deps, Arc::clone(&tenants)));
        let inbox = Arc::new(Inbox {
            addressees: Arc::clone(&addressees),
            reports: deps.queue.reports(),
            clock: Arc::clone(&deps.clock),
        });
        let reader = reader(&config, &deps, addressees, Arc::clone(&tenants), &background)?;
        let sources = Arc::new(sources(&config, &deps, &tenants)?);
        check_blocklists(&config, &deps, Arc::clone(&sources), blocklists, &background).await?;
        let smtp = Listener {
            settings: settings(&deps.host)?,
            inbox: Arc::clone(&inbox),
            dmarc: Arc::new(Collector::new(&config, &deps, sources, tasks.clone())),
            connections: Connections::new(config.max_connections),
            dropped: dropped_connections(&deps.metrics),
        };
        tasks.spawn_vital("listen", Arc::new(smtp).run(listener, tasks.clone()));
        let queue = deps.queue.clone();
        let readiness = move || {
            Readiness::ready_if(
                queue.is_connected(),
                "no nats-server is connected, so mail is refused for now",
            )
        };
        if let Some(listener) = web {
            let links = tracked_links(&config, &deps, &tenants, &tasks)?;
            let router = unsubscribe::router(inbox, tenants).merge(links);
            pages.open(router.clone(), 0);
            let serving = serve_http(listener, MAX_WEB_CONNECTIONS, tasks.clone(), router);
            tasks.spawn_draining("serve the unsubscribe page and links", serving);
        }
        tasks.spawn_draining(
            "report readiness",
            deps.health.follow(readiness, tasks.shutdown().clone()),
        );
        tracing::info!(%address, "feedback listening");
        tasks.spawn_vital("read reports", Arc::new(reader).run(tasks.clone()));
        tasks.shutdown().requested().await;
        // The task that stores opens and clicks ends only when their routes are gone.
        pages.close();
        if let Err(busy) = tasks.finish(config.drain_deadline).await {
            tracing::warn!(%busy, "feedback stopped at its deadline");
        }
        if let Err(busy) = background.finish(config.drain_deadline).await {
            tracing::warn!(%busy, "some events may be unrecorded at shutdown; their reports will be read again");
        }
        tasks.failure().or(background.failure()).map_or(Ok(()), Err)
    }
}

/// The routes of tracked links, if the installation has any. Opens and clicks are recorded in `tasks`.
fn tracked_links(
    config: &Config,
    deps: &Deps,
    tenants: &Arc<Tenants>,
    tasks: &Tasks,
) -> anyhow::Result<Router> {
    let Some((keys, base)) = deps.link_keys.clone().zip(config.tracking_url.clone()) else {
        return Ok(Router::new());
    };
    let directory = tenants.directory.clone();
    let connected = ConnectedState {
        base,
        tenants: Arc::clone(tenants),
        recorder: Arc::new(Recorder::new(config, deps, directory, tasks)?),
    };
    Ok(links::router(keys, &deps.metrics, Some(connected)))
}

pub(crate) async fn bind_web(config: &Config, ports: &Ports) -> anyhow::Result<runtime::Listener> {
    ports.listen("feedback.unsubscribe_listen", config.unsubscribe_listen).await
}

fn addressees(config: &Config, deps: &Deps, tenants: Arc<Tenants>) -> InboundAddresses {
    InboundAddresses {
        keys: deps.keys.clone(),
        max_age: config.max_age,
        host: deps.host.clone(),
        feedback_loops: config.feedback_loops.iter().map(RecipientKey::of).collect(),
        is_return_path: Box::new(move |name| tenants.has_return_path(name)),
    }
}

fn sources(config: &Config, deps: &Deps, tenants: &Tenants) -> anyhow::Result<Sources> {
    let mut workers = config.worker_sources.clone();
    workers.extend(config.worker_sources.is_empty().then(|| deps.own_source.clone()));
    Ok(Sources {
        workers,
        directory: tenants.directory.clone(),
        dns: Records::new(deps.dns_servers.clone()).context("prepare DNS")?,
    })
}

/// Starts the checks against blocklists in `background`.
async fn check_blocklists(
    config: &Config,
    deps: &Deps,
    sources: Arc<Sources>,
    records: Directory<BlocklistRecord>,
    background: &Tasks,
) -> anyhow::Result<()> {
    let lists = config.blocklists.lists.iter().map(List::open).collect::<anyhow::Result<_>>()?;
    let dns_servers = match &config.blocklists.dns_servers[..] {
        [] => deps.dns_servers.clone(),
        servers => servers.to_vec(),
    };
    blocklists::gauges::observe(&deps.metrics, &records);
    let checker = Checker {
        lists,
        interval: config.blocklists.interval,
        dns: Records::new(dns_servers).context("prepare DNS")?,
        directory: sources.directory.clone(),
        sources,
        records,
        feed: Feed::unredacted(&deps.queue),
        events: records::event_recorder(&deps.queue, background),
        clock: Arc::clone(&deps.clock),
    };
    let leader = Leader::start(&deps.records, "feedback", &deps.clock, background).await;
    background.spawn_until_shutdown("check blocklists", checker.run(leader));
    Ok(())
}

/// Creates the reader of reports. Its events are recorded in `background`.
fn reader(
    config: &Config,
    deps: &Deps,
    addressees: Arc<InboundAddresses>,
    tenants: Arc<Tenants>,
    background: &Tasks,
) -> anyhow::Result<Reader> {
    let events = records::event_recorder(&deps.queue, background);
    Ok(Reader {
        reports: deps.queue.reports(),
        failures: FailureNotes { failures: deps.queue.failures(), host: deps.host.to_string() },
        repeats: RepeatFilter::new(deps.history.clone(), addressees.max_age),
        judge: ReportEvaluator {
            addressees,
            classifier: Classifier::builtin(),
            providers: Providers::with(vec![]).context("read the built-in provider rules")?,
        },
        reporters: Reporters {
            trusted: config.complaint_reporters.clone(),
            dns: Records::new(deps.dns_servers.clone()).context("prepare DNS")?,
        },
        tenants,
        metrics: FeedbackMetrics::new(&deps.metrics),
        history: deps.history.clone(),
        log: deps.log.clone(),
        events,
        traces: deps.traces.clone(),
        clock: Arc::clone(&deps.clock),
    })
}

/// The settings of the SMTP server.
fn settings(host: &Domain) -> anyhow::Result<Settings> {
    let extensions = [
        Extension::Pipelining,
        Extension::Size,
        Extension::EightBitMime,
        Extension::SmtpUtf8,
        Extension::EnhancedStatusCodes,
        Extension::Chunking,
    ];
    Ok(Settings {
        hostname: host.clone(),
        extensions: extensions.into_iter().collect::<Extensions>(),
        ehlo_lines: Vec::new(),
        max_message: MAX_MESSAGE,
        tls: Some(tls::self_signed(host)?),
        limits: Limits { recipients: MAX_RECIPIENTS, pace: MIN_DATA_RATE, ..Limits::default() },
    })
}
