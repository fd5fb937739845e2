//! SMTP submission (RFC 6409), for programs that send by SMTP.
//!
//! Owns its listeners and sessions. [`SubmissionAgent`] checks and stores messages, for both protocols in the same way.
//!
//! Invariants: only clients that have logged in over TLS, or whose address is in `ingest.smtp.networks`, can send.
//! 250 is answered only after the queue has synced every recipient's job.

mod login;
mod login_throttle;
mod message_memory;
mod proxy;
mod refusal_log;
mod session;
mod sessions;
mod submit;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use access::keys::Keys;
use access::memory::Memory;
use anyhow::Context as _;
use model::{ByteSize, Domain};
use runtime::{Ports, Shutdown, Tasks};
use rustls::ServerConfig;
use smtp::server::{Extension, Extensions, Limits, ServeError, Settings, serve, serve_encrypted};
use tokio::net::TcpStream;

use self::login::Access;
use self::refusal_log::RefusalLog;
use self::session::Session;
use self::sessions::Sessions;
use crate::accept::agent::SubmissionAgent;
use crate::certificate::Certificate;
use crate::config::{Config, Listener, ListenerTls};

/// The pause after `accept` fails, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// How long a whole message may take to arrive.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The minimum data rate per second, because an arriving message uses its tenant's memory.
const MIN_DATA_RATE: ByteSize = ByteSize(1 << 10);

/// The listeners, bound and not yet served.
pub(crate) struct SmtpListeners {
    bound: Vec<(runtime::Listener, ListenerTls)>,
    tls: Option<Arc<ServerConfig>>,
}

impl SmtpListeners {
    /// Binds every listener of `config`.
    pub(crate) async fn bind(
        config: &Config,
        certificate: Option<&Arc<Certificate>>,
        ports: &Ports,
    ) -> anyhow::Result<Self> {
        config.check_listeners()?;
        let tls = certificate.map(|certificate| certificate.server(&[]));
        let tls = tls.transpose()?;
        let mut bound = Vec::new();
        for (index, Listener { listen, tls: mode }) in config.smtp.listeners.iter().enumerate() {
            let listener =
                ports.listen(&format!("ingest.smtp.listeners[{index}]"), *listen).await?;
            bound.push((listener, *mode));
        }
        Ok(Self { bound, tls })
    }

    /// Serves all listeners until shutdown. Each session is a task in `clients`.
    pub(crate) fn serve(
        self,
        config: &Config,
        keys: Arc<Keys>,
        agent: SubmissionAgent,
        memory: Arc<Memory>,
        clients: &Tasks,
    ) -> anyhow::Result<()> {
        let hostname = match &config.smtp.hostname {
            Some(name) => name.clone(),
            None => machine_name().context("name the SMTP server; set ingest.smtp.hostname")?,
        };
        let server = Arc::new(SmtpServer {
            access: Access::new(config, keys),
            sessions: Sessions::new(config.smtp.max_sessions),
            hides_client_address: config.smtp.hide_client_address,
            refused_clients: RefusalLog::default(),
            refused_strangers: RefusalLog::default(),
            agent,
            memory,
        });
        for (listener, mode) in self.bound {
            let address = listener.local_addr().context("read a listener's address")?;
            tracing::info!(%address, tls = ?mode, "SMTP submission listening");
            let listening = Arc::new(SmtpListener {
                server: Arc::clone(&server),
                settings: settings(config, &hostname, mode, self.tls.clone()),
                mode,
            });
            clients
                .spawn_until_shutdown("smtp listener", listening.serve(listener, clients.clone()));
        }
        Ok(())
    }
}

/// The machine's host name. A single label, as in a container, gets the suffix `.internal`.
fn machine_name() -> anyhow::Result<Domain> {
    let name = rustix::system::uname();
    let name = name.nodename().to_string_lossy();
    let name = name.parse().or_else(|_| format!("{name}.internal").parse());
    name.context("read the machine's name")
}

fn settings(
    config: &Config,
    hostname: &Domain,
    mode: ListenerTls,
    tls: Option<Arc<ServerConfig>>,
) -> Settings {
    Settings {
        hostname: hostname.clone(),
        // Advertising DSN would promise success notifications. Its parameters are still accepted.
        extensions: Extensions::all().without(Extension::Dsn).with(Extension::Auth),
        ehlo_lines: Vec::new(),
        max_message: config.max_message_size,
        tls: tls.filter(|_| mode != ListenerTls::None),
        limits: Limits {
            message: MESSAGE_TIMEOUT,
            pace: MIN_DATA_RATE,
            recipients: config.max_recipients,
            ..Limits::default()
        },
    }
}

/// The state that all sessions share.
struct SmtpServer {
    access: Access,
    sessions: Sessions,
    hides_client_address: bool,
    /// Separate logs for known and unknown clients, so that scanners cannot drown out the refusals
    /// of known ones.
    refused_clients: RefusalLog,
    refused_strangers: RefusalLog,
    agent: SubmissionAgent,
    memory: Arc<Memory>,
}

impl SmtpServer {
    fn log_missing_proxy_header(&self, peer: IpAddr, error: &io::Error) {
        if let Some(omitted) = self.refused_clients.admit(peer, error.kind()) {
            let hint = "ingest.smtp.proxies names this address; switch on the PROXY protocol there";
            tracing::warn!(%peer, %error, hint, omitted, "load balancer did not send the client's address");
        }
    }
}

/// One listener and its settings.
struct SmtpListener {
    server: Arc<SmtpServer>,
    settings: Settings,
    mode: ListenerTls,
}

impl SmtpListener {
    async fn serve(self: Arc<Self>, listener: runtime::Listener, clients: Tasks) {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let session =
                        Arc::clone(&self).run_session(stream, address, clients.shutdown().child());
                    clients.spawn("smtp session", session);
                }
                Err(error) => {
                    tracing::warn!(%error, "connection not accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Runs one session.
    async fn run_session(self: Arc<Self>, mut stream: TcpStream, peer: SocketAddr, end: Shutdown) {
        // Nagle's algorithm and delayed ACKs would add 40 ms to a reply.
        if let Err(error) = stream.set_nodelay(true) {
            return tracing::debug!(%error, "connection lost");
        }
        let mut client = peer.ip().to_canonical();
        if self.server.access.is_proxy(client) {
            match proxy::client_behind(&mut stream).await {
                Ok(behind) => client = behind.map_or(client, |address| address.to_canonical()),
                Err(error) => return self.server.log_missing_proxy_header(client, &error),
            }
        }
        let open_session = self.server.sessions.enter(&end);
        let by = self.settings.hostname.clone();
        let mut session = Session::new(Arc::clone(&self.server), client, by, open_session);
        let settings = &self.settings;
        let tls = self.settings.tls.clone();
        let ended = match tls.filter(|_| self.mode == ListenerTls::Implicit) {
            Some(tls) => {
                serve_encrypted(stream, settings, tls, &mut session, end.requested()).await
            }
            None => serve(stream, settings, &mut session, end.requested()).await,
        };
        match ended {
            Ok(ended) => tracing::debug!(%client, ?ended, "session ended"),
            // A health check only connects and closes.
            Err(ServeError::Tls(error)) if error.kind() == io::ErrorKind::InvalidData => {
                session.log_refusal(&format!(
                    "the TLS handshake failed: {error}; the client needs TLS 1.2 or newer, must trust the certificate, and must use STARTTLS or implicit TLS as the port does"
                ));
            }
            Err(error) => tracing::debug!(%client, ?error, "session aborted"),
        }
    }
}
