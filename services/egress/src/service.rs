//! Accepts connections until shutdown, and then lets the open ones finish.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use runtime::{Listener, Ports, ServiceHealth, Shutdown, Tasks};
use telemetry::Metrics;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::access::Access;
use crate::config::Config;
use crate::metrics::{EgressMetrics, OPEN_CONNECTIONS};
use crate::refusal::Refusal;
use crate::tunnel::{self, Tunnel};

/// The pause after `accept` fails, usually for lack of files or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The proxy, bound to its port.
pub struct Egress {
    listener: Listener,
    proxy: Arc<Proxy>,
    drain_deadline: Duration,
}

/// What all connections share.
struct Proxy {
    access: Access,
    free_connections: Arc<Semaphore>,
    metrics: EgressMetrics,
}

impl Egress {
    /// Reads the password and binds the port. Fails if this machine lacks one of the source addresses.
    pub async fn bind(config: &Config, metrics: &Metrics, ports: &Ports) -> anyhow::Result<Self> {
        let access = Access::load(config)?;
        for &source in &config.source_addresses {
            tunnel::bind(source).with_context(|| {
                format!("use {source} of egress.source_addresses, which must be an address of this machine")
            })?;
        }
        let listener = ports.listen("egress.listen", config.listen).await?;
        let max = config.max_connections;
        let free_connections = Arc::new(Semaphore::new(max));
        let free = Arc::clone(&free_connections);
        metrics.observe(&OPEN_CONNECTIONS, move |open| {
            open.set((max - free.available_permits()) as f64, &[]);
        });
        let proxy = Proxy { access, free_connections, metrics: EgressMetrics::new(metrics) };
        Ok(Self { listener, proxy: Arc::new(proxy), drain_deadline: config.drain_deadline })
    }

    /// Serves until `shutdown`. Then it closes the port at once, so that workers turn to other sources, and waits for
    /// open connections until the drain deadline.
    pub async fn run(self, health: ServiceHealth, shutdown: Shutdown) -> anyhow::Result<()> {
        let address = self.listener.local_addr();
        let address = address.context("read the proxy's address")?;
        tracing::info!(%address, "egress listening");
        health.ready();
        let tasks = Tasks::new(shutdown.clone());
        tokio::select! {
            () = self.proxy.accept(self.listener, &tasks) => {}
            () = shutdown.requested() => {}
        }
        health.not_ready("is shutting down");
        if let Err(busy) = tasks.finish(self.drain_deadline).await {
            tracing::warn!(%busy, "connections cut at egress.drain_deadline");
        }
        Ok(())
    }
}

impl Proxy {
    async fn accept(self: Arc<Self>, listener: Listener, tasks: &Tasks) {
        loop {
            let (stream, client) = match listener.accept().await {
                Ok((stream, client)) => (stream, client.ip().to_canonical()),
                Err(error) => {
                    tracing::warn!(%error, "connection not accepted");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            match self.admit(client) {
                Ok(permit) => {
                    tasks.spawn("tunnel", Arc::clone(&self).serve(stream, client, permit));
                }
                Err(refusal) => self.metrics.refused(client, refusal),
            }
        }
    }

    /// Admits a client. Unknown clients are rejected first, so that they take no connection slot from a worker.
    fn admit(&self, client: IpAddr) -> Result<OwnedSemaphorePermit, Refusal> {
        self.access.check_client(client)?;
        let permit = Arc::clone(&self.free_connections).try_acquire_owned();
        permit.map_err(|_| Refusal::Full)
    }

    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        client: IpAddr,
        _permit: OwnedSemaphorePermit,
    ) {
        let tunnel = match Tunnel::open(stream, &self.access).await {
            Ok(tunnel) => tunnel,
            Err(refusal) => return self.metrics.refused(client, refusal),
        };
        self.metrics.connected();
        if let Err(error) = tunnel.carry().await {
            tracing::debug!(%client, %error, "tunnel aborted");
        }
    }
}
