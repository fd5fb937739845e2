//! Starts and stops the listener and the tasks of the service.

mod accepting;
mod public;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use access::Access;
use access::keys::{AwsKeys, Keys};
use access::memory::Memory;
use access::people::People;
use access::system_mail::{SystemMail, SystemMailInbox};
use anyhow::Context as _;
use axum::Router;
use futures_util::future::BoxFuture;
use model::Clock;
use queue::Queue;
use redis_state::History;
use runtime::{Listener, Ports, ServiceHealth, Tasks};
use suppression::Suppressions;
use telemetry::{Metrics, Traces};
use tonic::service::Routes;

use self::accepting::{agent, bouncer, readiness, submission};
use self::public::BoundPublicPort;
use crate::accept::agent::SubmissionAgent;
use crate::audit::{self, AuditTrail};
use crate::certificate::Certificate;
use crate::config::Config;
use crate::grpc::admission::Admission;
use crate::grpc::connections::{self, Port};
use crate::grpc::encryption::Encryption;
use crate::http::{self, Signatures};
use crate::metrics::calls::CallRecorder;
use crate::public_port::SiblingRoutes;
use crate::smtp::SmtpListeners;
use crate::system_mail::{self, SystemSender};

/// How long shutdown waits for pending writes to Redis.
const REDIS_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies of ingest.
pub struct Deps {
    /// The queue, set up and checked.
    pub queue: Queue,
    /// The replicated records that this process watches.
    pub records: records::Records,
    /// The jobs' event histories in Redis.
    pub history: History,
    /// The message log, if there is a database.
    pub log: Option<message_log::MessageLog>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// The address of tracked links and the keys that sign them, if the installation has one.
    pub links: Option<(tracking::BaseUrl, tracking::LinkKeys)>,
    /// The keys from which the AWS credentials of API keys derive, if the installation has a secret.
    pub aws_keys: Option<AwsKeys>,
    /// The address of the unsubscribe page, if the installation has one.
    pub unsubscribe_url: Option<String>,
    /// Encrypts the private keys of certificates.
    pub sealer: Option<Arc<signing::Sealer>>,
    /// Looks up a name before its certificate is ordered.
    pub dns: Arc<routing::Records>,
    /// The From address of Postrider's own mail.
    pub system_sender: SystemSender,
    /// The suppression list.
    pub suppressions: Suppressions,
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
    listener: Listener,
    certificate: Option<Arc<Certificate>>,
    smtp: SmtpListeners,
    public: Option<BoundPublicPort>,
    system_mail: (SystemMail, SystemMailInbox),
}

impl Ingest {
    /// Binds the listeners, and reads the certificate.
    pub async fn bind(config: Config, deps: Deps, ports: &Ports) -> anyhow::Result<Self> {
        let certificate = config.tls.clone().map(Certificate::read).transpose()?;
        let smtp = SmtpListeners::bind(&config, certificate.as_ref(), ports).await?;
        let listener = ports.listen("ingest.listen", config.listen).await?;
        let public = match config.https.clone().zip(certificate.clone()) {
            Some((https, certificate)) => {
                Some(BoundPublicPort::bind(https, certificate, ports).await?)
            }
            None => None,
        };
        Ok(Self {
            config,
            deps,
            listener,
            certificate,
            smtp,
            public,
            system_mail: SystemMail::channel(),
        })
    }

    /// Also serves these pages on the public port, if there is one.
    pub fn publish(&mut self, neighbours: SiblingRoutes) {
        if let Some(public) = &mut self.public {
            public.neighbours = neighbours;
        }
    }

    /// The address of the API.
    pub fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.listener.local_addr().context("read the listener's address")
    }

    /// Loads the keys and the other state that all calls share. `tasks` keep it up to date.
    pub async fn access(&self, tasks: &Tasks) -> Access {
        let Self { config, deps, .. } = self;
        let directory = deps.records.follow::<model::DirectoryRecord>().await;
        let history = deps.history.clone();
        let clock = Arc::clone(&deps.clock);
        let aws = deps.aws_keys.clone();
        let people = People { records: deps.records.follow().await, directory: directory.clone() };
        let keys = Arc::new(Keys::new(config.keys(), aws, people, history, clock));
        let flush_uses = Arc::clone(&keys).flush_uses(tasks.shutdown().clone());
        tasks.spawn_draining("keep uses of API keys", flush_uses);
        Access {
            directory,
            keys,
            memory: Arc::new(Memory::new(config.memory)),
            system_mail: self.system_mail.0.clone(),
        }
    }

    /// Serves mail, and the other calls of the API in `routes`, until the shutdown of `tasks`. Then finishes the open
    /// calls, and waits for `tasks`.
    pub fn run(
        self,
        access: Access,
        routes: Routes,
        tasks: Tasks,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        // Boxed, so that the body is compiled in this package (ADR 89).
        Box::pin(self.serve(access, routes, tasks))
    }

    async fn serve(self, access: Access, routes: Routes, tasks: Tasks) -> anyhow::Result<()> {
        let Self { config, deps, listener, certificate, smtp, public, system_mail: (_, letters) } =
            self;
        let drain_deadline = config.drain_deadline;
        let Services { routes, agent } =
            start_services(config.clone(), &access, routes, &deps, &tasks).await?;
        let Access { keys, memory, .. } = access;
        tasks.spawn_until_shutdown(
            "queue system mail",
            system_mail::run(letters, deps.system_sender.clone(), agent.clone()),
        );
        let public = match public {
            Some(public) => Some(public.start(routes.clone(), &deps, &tasks).await?),
            None => None,
        };
        let encryption = match &certificate {
            Some(certificate) => Encryption::Optional(certificate.server(&["h2", "http/1.1"])?),
            None => Encryption::Off,
        };
        if let Some(certificate) = certificate {
            certificate.observe(&deps.metrics);
            tasks.spawn_until_shutdown("follow the certificate", certificate.follow());
        }
        tracing::info!(address = %listener.local_addr()?, "ingest listening");
        let clients = Tasks::new(tasks.shutdown().clone());
        smtp.serve(&config, keys, agent, Arc::clone(&memory), &clients)?;
        // Each port has a budget of its own, so that the public cannot displace the operator's connections.
        let proxies = &config.trusted_proxies;
        let budget = memory.connection_budget();
        let ports = public.into_iter().chain([Port { listener, encryption, routes }]);
        let serving =
            Vec::from_iter(ports.map(|port| connections::serve(port, proxies, budget, &clients)));
        futures_util::future::join_all(serving).await;
        if clients.finish(drain_deadline).await.is_err() {
            tracing::warn!("calls still open at the deadline, ending them");
        }
        if let Err(busy) = tasks.finish(drain_deadline).await {
            tracing::warn!(%busy, "ingest stopped at its deadline");
        }
        deps.history.catch_up(REDIS_FLUSH_TIMEOUT).await;
        tasks.failure().or(clients.failure()).map_or(Ok(()), Err)
    }
}

/// The running services that the listeners pass calls to.
struct Services {
    /// All gRPC services, behind admission, and their HTTP routes.
    routes: Router,
    /// Accepts messages for both protocols.
    agent: SubmissionAgent,
}

async fn start_services(
    config: Config,
    access: &Access,
    routes: Routes,
    deps: &Deps,
    tasks: &Tasks,
) -> anyhow::Result<Services> {
    let Access { directory, keys, memory, .. } = access;
    let shutdown = tasks.shutdown().clone();
    let admission =
        Arc::new(Admission::new(&config, Arc::clone(keys), Arc::clone(memory), shutdown));
    let (reporter, health) = tonic_health::server::health_reporter();
    let readiness = readiness(deps, reporter, directory.clone(), tasks);
    let largest_call = Memory::largest_call(config.memory);
    let agent = agent(config, memory, deps, readiness, directory.clone(), tasks).await?;
    let bouncer = bouncer(deps, directory.clone(), agent.clone()).await;
    tasks.spawn_draining("send bounce mail", bouncer.run(tasks.shutdown().clone()));
    let erasures = deps.records.erasures().await;
    let routes = routes
        .add_service(health)
        .add_service(reflection().build_v1().context("describe the API")?)
        .add_service(reflection().build_v1alpha().context("describe the API")?)
        .add_service(submission(agent.clone(), erasures, largest_call, tasks));
    let trail = AuditTrail::start(&deps.queue, Arc::clone(keys), Arc::clone(&deps.clock), tasks);
    let routes = audit::admit_and_record(routes.prepare().into_axum_router(), admission, &trail);
    let routes =
        crate::grpc::refusals::report(routes, Arc::clone(keys), Arc::clone(&agent.submissions));
    let signatures = Signatures::new(
        Arc::clone(keys),
        Arc::clone(memory),
        Arc::clone(&deps.clock),
        largest_call,
    );
    let recorder = CallRecorder::new(&deps.metrics, deps.traces.clone());
    Ok(Services { routes: http::router_with_grpc(routes, signatures, recorder), agent })
}

/// gRPC reflection, for clients that have no `.proto` files.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(api::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // So that tools such as grpcurl can print the details of errors.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
}
