//! The network between the nats-servers of a cluster, which a test can break.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use postrider::local::free_ports;

use super::relay::Relay;

/// A relay from each nats-server to each of the others. Clients do not pass through them.
#[derive(Debug)]
pub struct Routes {
    listeners: Vec<SocketAddr>,
    /// By the numbers of the server that connects, and of the one that accepts.
    relays: BTreeMap<(usize, usize), Relay>,
}

impl Routes {
    /// Starts the relays for this many servers.
    pub async fn start(nodes: usize) -> anyhow::Result<Self> {
        let listeners = free_ports(nodes)?;
        let mut relays = BTreeMap::new();
        for (to, listener) in listeners.iter().enumerate() {
            for from in (0..nodes).filter(|from| *from != to) {
                relays.insert((from, to), Relay::before(&listener.to_string()).await?);
            }
        }
        Ok(Self { listeners, relays })
    }

    /// The relays between two servers. Either server may have opened the connection, so there are two.
    pub fn between(&self, one: usize, other: usize) -> impl Iterator<Item = &Relay> {
        [(one, other), (other, one)].into_iter().filter_map(move |ends| self.relays.get(&ends))
    }

    /// Forwards everything again.
    pub fn restore(&self) {
        self.relays.values().for_each(Relay::restore);
    }

    /// For each server, the addresses at which it reaches all servers, itself included.
    pub(crate) fn addresses(&self) -> Vec<Vec<SocketAddr>> {
        let nodes = self.listeners.len();
        let address = |from: usize, to: usize| {
            self.relays.get(&(from, to)).map_or(self.listeners[to], Relay::address)
        };
        (0..nodes).map(|from| (0..nodes).map(|to| address(from, to)).collect()).collect()
    }
}
