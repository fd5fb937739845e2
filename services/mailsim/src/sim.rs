//! Starts the simulator. It binds all ports first, so that they are known, and then runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use hickory_server::Server;
use model::Clock;
use runtime::{Shutdown, Tasks};
use tokio::net::{TcpListener, UdpSocket};

use crate::authentication::Authenticator;
use crate::config::Config;
use crate::dns::Zone;
use crate::dns::zone_file::ZoneFile;
use crate::ledger::Ledger;
use crate::listener::{self, Listener};
use crate::mx_host::MxHost;
use crate::mx_host::counters::{Counters, Counts};
use crate::returns::ReportSender;
use crate::tls::CertificateAuthority;

/// How long sessions may continue after shutdown begins.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a DNS client may leave its TCP connection idle.
const DNS_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// DNS responses that wait on one TCP connection.
const DNS_RESPONSES: usize = 32;
/// The attempts to find a port that is free for both UDP and TCP.
const MAX_BIND_ATTEMPTS: u32 = 16;

/// A simulator whose ports are bound.
pub struct Mailsim {
    dns_addr: SocketAddr,
    mx_port: u16,
    dns: Server<Zone>,
    mx_hosts: Vec<(Listener, Arc<MxHost>)>,
    provider_counters: ProviderCounters,
    report_sender: ReportSender,
}

/// The counters of all providers. Readable during and after the run.
#[derive(Debug, Clone)]
pub struct ProviderCounters(Arc<BTreeMap<String, Arc<Counters>>>);

impl ProviderCounters {
    /// The counters of the provider `name`. None: there is no such provider, or it accepts no mail.
    pub fn of(&self, name: &str) -> Option<Counts> {
        self.0.get(name).map(|counters| counters.read())
    }

    /// The counters of all providers, by name.
    pub fn all(&self) -> BTreeMap<String, Counts> {
        let read = |(name, counters): (&String, &Arc<Counters>)| (name.clone(), counters.read());
        self.0.iter().map(read).collect()
    }
}

impl Mailsim {
    /// Binds the DNS server and every provider's port, and opens the ledger.
    pub async fn bind(config: Config, clock: Arc<dyn Clock>) -> anyhow::Result<Self> {
        let ledger = Ledger::open(config.ledger.as_deref()).context("open the ledger")?;
        let ledger = Arc::new(ledger);
        if let Some(directory) = &config.record {
            std::fs::create_dir_all(directory).context("make the directory for records")?;
        }
        let ca = CertificateAuthority::new(config.authority.as_deref())?;
        let senders = config.zone_file.as_deref().map(ZoneFile::new);
        let zone =
            Zone::of(&config.providers, config.dns_ttl, senders).context("build the zone")?;
        let (dns, dns_addr) = bind_dns(zone, config.dns_listen).await?;
        let authenticator = Arc::new(Authenticator::new(dns_addr)?);
        let (report_sender, returns) =
            ReportSender::new(dns_addr, config.returns_port, Arc::clone(&clock))?;
        let mut found = Vec::new();
        for provider in config.providers.iter().filter(|one| !one.elsewhere) {
            let made = MxHost::of(
                provider,
                &config,
                &ca,
                Arc::clone(&ledger),
                Arc::clone(&clock),
                Arc::clone(&authenticator),
                returns.clone(),
            )?;
            found.extend(made.map(Arc::new));
        }
        let places = found.iter().map(|mx_host: &Arc<MxHost>| {
            let provider = &mx_host.provider;
            (provider.address, provider.down.as_slice())
        });
        let (listeners, mx_port) = listener::bind(places, config.mx_port)?;
        let counters = |mx_host: &Arc<MxHost>| {
            let name = mx_host.provider.name.clone();
            (name, Arc::clone(&mx_host.counters))
        };
        let provider_counters = ProviderCounters(Arc::new(found.iter().map(counters).collect()));
        Ok(Self {
            dns_addr,
            mx_port,
            dns,
            mx_hosts: listeners.into_iter().zip(found).collect(),
            provider_counters,
            report_sender,
        })
    }

    /// The address of the DNS server, for UDP and TCP.
    pub fn dns_addr(&self) -> SocketAddr {
        self.dns_addr
    }

    /// The port on which every provider listens, at its own address.
    pub fn mx_port(&self) -> u16 {
        self.mx_port
    }

    /// The providers' counters.
    pub fn provider_counters(&self) -> ProviderCounters {
        self.provider_counters.clone()
    }

    /// Simulates the providers until shutdown. Then lets sessions finish their current message.
    pub fn run(self, shutdown: Shutdown) -> BoxFuture<'static, anyhow::Result<()>> {
        // Boxed, so that the body is compiled in this package (ADR 89).
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let tasks = Tasks::new(shutdown.child());
        tracing::info!(dns = %self.dns_addr, mx_port = self.mx_port, "mailsim is up");
        tasks.spawn_vital("dns", serve_dns(self.dns, tasks.shutdown().clone()));
        tasks.spawn_vital("send reports", self.report_sender.run(tasks.shutdown().clone()));
        for (listener, mx_host) in self.mx_hosts {
            tasks.spawn_vital("listener", listener.serve(mx_host, tasks.clone()));
        }
        tasks.shutdown().requested().await;
        if let Err(busy) = tasks.finish(DRAIN_TIMEOUT).await {
            tracing::warn!(%busy, "SMTP sessions aborted at the deadline");
        }
        tasks.failure().map_or(Ok(()), Err)
    }
}

async fn serve_dns(mut server: Server<Zone>, shutdown: Shutdown) -> anyhow::Result<()> {
    tokio::select! {
        ended = server.block_until_done() => ended.context("serve DNS"),
        () = shutdown.requested() => server.shutdown_gracefully().await.context("end DNS"),
    }
}

/// Binds a DNS server on `wanted`, for UDP and TCP. Port 0 selects one port for both.
async fn bind_dns(zone: Zone, wanted: SocketAddr) -> anyhow::Result<(Server<Zone>, SocketAddr)> {
    let mut tries = if wanted.port() == 0 { MAX_BIND_ATTEMPTS } else { 1 };
    let (udp, tcp) = loop {
        tries -= 1;
        let udp =
            UdpSocket::bind(wanted).await.with_context(|| format!("listen on {wanted}/udp"))?;
        let address = udp.local_addr().context("read the DNS port")?;
        match TcpListener::bind(address).await {
            Ok(tcp) => break (udp, tcp),
            Err(_) if tries > 0 => {}
            Err(error) => return Err(error).with_context(|| format!("listen on {address}/tcp")),
        }
    };
    let address = udp.local_addr().context("read the DNS port")?;
    let mut server = Server::new(zone);
    server.register_socket(udp);
    server.register_listener(tcp, DNS_IDLE_TIMEOUT, DNS_RESPONSES);
    Ok((server, address))
}

#[cfg(test)]
mod tests;
