//! Tests what a worker needs from its machine and the network, for `postrider doctor`. Sends no mail.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use model::{Clock, Domain, SourceRecord};
use routing::{Route, RouteError};
use signing::Sealer;
use smtp::client::Framing;

use super::Connector;
use super::setup::connector;
use crate::config::{Config, Security, Transport};

/// Tests what a worker with this configuration would do.
pub struct Probe {
    connector: Connector,
}

impl Probe {
    /// Reads the files of the configuration. Fails if a worker would not start.
    pub fn prepare(
        config: &Config,
        clock: &Arc<dyn Clock>,
        host_name: &str,
    ) -> anyhow::Result<Self> {
        let connector = connector(config, clock, host_name)?;
        Ok(Self { connector })
    }

    /// Tests `source` in place of the source in the configuration. `sealer` decrypts its password.
    pub fn of_source(&self, source: &SourceRecord, sealer: Option<&Sealer>) -> Self {
        let connector = self.connector.of_source(source, sealer);
        Self { connector }
    }

    /// Tests the source without a recipient: its address, or the login at its proxy or relay.
    pub async fn check_source(&self) -> Result<(), String> {
        self.connector.check().await.map_err(|fault| fault.0)
    }

    /// The name that the worker sends in EHLO.
    pub fn ehlo_name(&self) -> String {
        self.connector.options.hello.to_string()
    }

    /// The route for `domain`.
    pub async fn route(&self, domain: &Domain) -> Result<Arc<Route>, RouteError> {
        self.connector.routing.resolve(domain).await
    }

    /// Connects to a mail exchanger, sends EHLO, and ends the session. Returns the address, or the error.
    pub async fn greet(&self, route: &Route) -> Result<String, String> {
        let transport = Transport {
            security: Security::Opportunistic,
            framing: Framing::Data,
        };
        let connected = self.connector.connect(route, transport).await;
        let connection = connected.map_err(|failure| failure.detail)?;
        let hop = connection.hop;
        connection.session.quit().await;
        Ok(format!("{} [{}]", hop.mx_host, hop.address))
    }

    /// The address of this machine from which mail for `route` leaves.
    pub async fn source(&self, route: &Route) -> Option<IpAddr> {
        if let Some(address) = self.connector.source_address {
            return Some(address);
        }
        let exchanger = route.exchangers().first()?;
        let addresses = self.connector.routing.addresses(&exchanger.host).await;
        let address = addresses.ok()?.first().copied()?;
        let any = match address {
            IpAddr::V4(_) => "0.0.0.0:0",
            IpAddr::V6(_) => "[::]:0",
        };
        // This sends no packet. The kernel only selects a route.
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect((address, self.connector.mx_port)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }
}
